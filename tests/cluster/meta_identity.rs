//! Meta nodes that change their address or are replaced.
