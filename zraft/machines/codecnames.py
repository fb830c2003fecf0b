"""The names of the codecs of `Replicated` classes. They are replicated, and must never change."""

EXACT = "the codec of zraft 0.11"
"""Is in the edition of each class from feature level 6 on. Until it is in force, the `legacy` codec is used."""
GRAPHS = "the codec of zraft 0.12"
"""The same from feature level 7 on; see `Rules.is_current`."""
