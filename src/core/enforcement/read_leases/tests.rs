//! Unit tests of read leases (which let a node answer linearizable reads locally): when a lease begins and ends, to the
//! millisecond, and how long the leader counts its holder.

use super::*;

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn at(time: u64) -> ClockReading {
    ClockReading { monotonic: ms(time), time_of_day: ms(1_000_000 + time) }
}

#[test]
fn a_lease_counts_from_its_request_and_serves_until_the_next_is_usable() {
    let mut holder = LeaseHolder::new(7);
    holder.accept(7, 10, at(0), 9, at(150));
    assert_eq!([9, 10].map(|applied| holder.remainder(applied, at(150))), [ms(0), ms(2_850)]);
    holder.accept(7, 20, at(1_000), 10, at(1_150));
    holder.accept(7, 30, at(2_000), 19, at(2_150));
    assert_eq!([19, 30].map(|applied| holder.remainder(applied, at(2_500))), [ms(500), ms(2_500)]);
    assert_eq!([4_999, 5_000].map(|now| holder.remainder(30, at(now))), [ms(1), ms(0)]);
}

#[test]
fn the_time_of_day_ends_a_lease_but_never_extends_one() {
    let mut holder = LeaseHolder::new(7);
    holder.accept(7, 0, at(0), 0, at(0));
    assert_eq!(holder.remainder(0, ClockReading { monotonic: ms(10), ..at(3_000) }), ms(0));
    assert_eq!(holder.remainder(0, ClockReading { time_of_day: ms(0), ..at(2_000) }), ms(1_000));
}

#[test]
fn a_grant_for_a_released_instance_is_no_lease() {
    let mut holder = LeaseHolder::new(7);
    holder.accept(7, 0, at(0), 0, at(0));
    assert_eq!([holder.release(), holder.release()], [Some(7), None]);
    for mut later in [holder, LeaseHolder::new(8)] {
        later.accept(7, 0, at(10), 0, at(20));
        assert_eq!(later.remainder(0, at(20)), ms(0));
    }
}

#[test]
fn a_holder_counts_until_it_is_out_of_the_log() {
    let [one, two] = [(1, 5), (2, 8)].map(|(instance, at)| HolderRegistration { instance, at });
    let mut grantor = LeaseGrantor::default();
    grantor.follow(2, [one, two], ms(0));
    assert_eq!(grantor.stable(20), 5);
    assert_eq!([grantor.report(1, 30), grantor.report(1, 6), grantor.report(3, 9)], [true, true, false]);
    assert_eq!(grantor.stable(20), 8);
    assert_eq!(grantor.grant(1, ms(1_000), false, 20, 9), Err(LeaseRefusal::NotConfirmed));
    assert_eq!(grantor.grant(1, ms(1_000), true, 20, 9), Ok(20));
    assert_eq!(grantor.grant(1, ms(1_000), true, 4, 9), Ok(5), "it was registered during the round");
    assert_eq!(grantor.grant(2, ms(1_000), true, 20, 9), Err(LeaseRefusal::Behind));
    assert_eq!((grantor.evict_silent(ms(3_089)), grantor.next_expiry(ms(3_089))), (vec![], Some(ms(1))));
    assert_eq!(grantor.evict_silent(ms(3_090)), [two]);
    assert_eq!((grantor.grant(2, ms(3_090), true, 20, 0), grantor.stable(20)), (Err(LeaseRefusal::Evicted), 8));
    grantor.follow(2, [one], ms(3_100));
    assert_eq!((grantor.stable(20), grantor.next_expiry(ms(3_100))), (20, Some(ms(990))));
    grantor.follow(3, [one], ms(9_000));
    assert_eq!(
        (grantor.stable(20), grantor.next_expiry(ms(9_000))),
        (5, Some(ms(3_090))),
        "a new leader knows nothing"
    );
}
