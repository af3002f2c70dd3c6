"""The runner of the comparison. The README in the parent directory describes its design."""
