//! Applications written for Nacos 3, on three nodes with logins.
//!
//! `frameworks` runs Spring AI Alibaba, the Python MCP wrapper and the MCP router. `ai_clients` takes the Java and Python SDKs
//! through prompts, MCP servers and agent cards. `fuzzy_watch` compares a Java watcher with a model.

mod ai_clients;
mod frameworks;
mod fuzzy_watch;
mod site;
