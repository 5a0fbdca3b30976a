//! A node that is cut off from its cluster sends its clients away.
