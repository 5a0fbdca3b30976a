//! Reads of a service whose owner does not answer.

use super::*;
use crate::session::core_message::{
    Barrier, BarrierKind, Fallback, ListRead, Projection, ReadKind,
};

#[test]
fn pacing_does_not_hold_back_the_last_known_list() {
    let mut fixture = ClusterFixture::publishing();
    let info = registration_info("s", "reader", 1, ZONE);
    fixture.request(ClientRequest::Json { info, registers: true });
    for (version, text) in [(7, "a"), (8, "b"), (9, "c")] {
        let long = Publisher::sample(&[&text.repeat(limits::PACED_LIST_BYTES_MIN)]);
        let (version, publishers) = (DatumVersion::new(version), vec![Arc::new(long)]);
        fixture.reply(ToSession::Snapshot { data_info_id: service("s"), version, publishers });
        fixture.advance(Duration::from_millis(10));
    }
    let encoded = fixture.session.refresh_stats().bodies_encoded;

    let fallback = Some(Fallback::FirstReplica);
    let read = ListRead { projection: Projection::Json, kind: ReadKind::Query, fallback };
    let kind = BarrierKind::Read(read);
    fixture.handle(Event::Barrier(Barrier { number: 1, service: service("s"), kind }));

    assert_eq!(fixture.session.refresh_stats().bodies_encoded, encoded + 1);
}
