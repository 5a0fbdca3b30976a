//! A refused command fails and prints nothing to standard output.
