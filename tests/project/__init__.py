"""Tests of the project as a whole: first steps, manual, layout, packaging and scripts."""
