//! Readiness and status of nodes that run but cannot serve.
