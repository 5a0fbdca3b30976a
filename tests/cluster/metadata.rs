//! Text that clients supply never ends a node.
