//! What earlier releases accepted and stored keeps working.
