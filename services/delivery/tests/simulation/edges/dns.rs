//! The resolver of a world.

use std::sync::Arc;

use hickory_proto::op::{Message, OpCode};
use hickory_proto::rr::rdata::{A, MX, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::net::UdpSocket;
use tokio::time::Instant;

use crate::world::{BLOCKS_END, Behaviour, Destination, Group, OLD_HOST, World};

const TTL: u32 = 60;

/// Answers the queries on `socket`, except those for silent name servers.
pub(crate) async fn serve(socket: UdpSocket, world: Arc<World>) -> anyhow::Result<()> {
    let socket = Arc::new(socket);
    let mut packet = [0; 512];
    let began = Instant::now();
    loop {
        let (length, client) = socket.recv_from(&mut packet).await?;
        if let Some(answer) = answer(&Message::from_vec(&packet[..length])?, &world, began) {
            let socket = Arc::clone(&socket);
            let delay = world.dns_delay;
            let answer = answer.to_vec()?;
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                socket.send_to(&answer, client).await
            });
        }
    }
}

fn answer(request: &Message, world: &World, began: Instant) -> Option<Message> {
    let query = request.queries.first()?;
    let name = query.name();
    let destination = Destination::named(&name.to_lowercase().to_ascii());
    let group = destination.map(|destination| &world.groups[destination.group]);
    if group.is_some_and(|group| group.behaviour == Behaviour::SilentDns) {
        return None;
    }
    let moves =
        |group: &Group| matches!(group.behaviour, Behaviour::Moves | Behaviour::MovesFromBlock);
    let is_old = name.to_lowercase().to_ascii().ends_with(".old.");
    let data = destination.zip(group).and_then(|(destination, group)| match query.query_type() {
        RecordType::MX if moves(group) && began.elapsed() < BLOCKS_END => {
            Some(RData::MX(MX::new(10, name.clone().append_label("old").ok()?)))
        }
        RecordType::A if is_old && group.behaviour == Behaviour::MovesFromBlock => {
            let old = Destination { group: OLD_HOST + destination.group, ..destination };
            Some(RData::A(A(old.address(group))))
        }
        RecordType::A if is_old => {
            let dead = Group { behaviour: Behaviour::RefusesConnections, ..group.clone() };
            Some(RData::A(A(destination.address(&dead))))
        }
        RecordType::MX => {
            let host = Name::from_ascii(destination.mx_host(group) + ".").ok()?;
            Some(RData::MX(MX::new(10, host)))
        }
        RecordType::A => Some(RData::A(A(destination.address(group)))),
        _ => None,
    });
    let mut response = Message::response(request.metadata.id, OpCode::Query);
    response.metadata.recursion_available = true;
    response.add_query(query.clone());
    match data {
        Some(data) => response.add_answer(Record::from_rdata(name.clone(), TTL, data)),
        None => {
            let soa = RData::SOA(SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, TTL));
            response.add_authority(Record::from_rdata(Name::root(), TTL, soa))
        }
    };
    Some(response)
}
