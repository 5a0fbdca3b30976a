//! The choice between io_uring and epoll, and the epoll fallback.
