//! Runs the nodes of another engine. Four things differ from our own node:
//!
//! | | our own node | another engine |
//! |---|---|---|
//! | start | `node --spec` | the command of the engine file (`launch`) |
//! | readiness and roles | reports on stdout | Kafka requests (`poll`) |
//! | replicas | `/status` | Kafka requests (`client::status`) |
//! | probe of a link | HTTP/2 | the protocol of the engine file (`relay::peers::link_probe`) |

pub mod installation;
pub(crate) mod launch;
pub(crate) mod poll;
