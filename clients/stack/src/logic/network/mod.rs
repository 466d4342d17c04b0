//! Addresses, ports, routes and networks of a stack.

pub mod addresses;
pub mod default_route;
pub mod firewall;
pub mod networks;
pub mod openings;
pub mod port_holders;
pub mod port_limits;
pub mod ports;
pub mod real_ports;
pub mod rivals;
pub mod routes;
pub mod separation;
pub mod subnet;
