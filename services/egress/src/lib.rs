//! A SOCKS5 proxy for the machines that hold the sending addresses.
