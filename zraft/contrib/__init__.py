"""zraft for frameworks. Each module needs the package of its name, which zraft does not install."""
