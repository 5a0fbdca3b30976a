//! A meta node whose disk is full or frozen.
