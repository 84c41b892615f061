//! Converts updates of suspensions (subjects that are denied everything) to and from the messages that nodes send to
//! enforcement points, such as edges.

use quorate_core::model::{
    Error, ErrorCode, ObjectRef, Revision, SuspensionStart, SuspensionUpdate, SuspensionUpdateKind, TimestampMs,
};
use quorate_wire::authzed::v1::ObjectReference;
use quorate_wire::quorate::v1::point_suspensions::Kind;
use quorate_wire::quorate::v1::{PointSuspensions, SuspendedSubject};

use crate::from_object;

pub fn from_suspension_update(update: &SuspensionUpdate) -> PointSuspensions {
    let kind = match update.kind {
        SuspensionUpdateKind::Change => Kind::Change,
        SuspensionUpdateKind::Page => Kind::Page,
        SuspensionUpdateKind::LastPage => Kind::LastPage,
    };
    let mut suspended = Vec::new();
    let mut resumed = Vec::new();
    for (subject, start) in &update.subjects {
        let subject = from_object(subject);
        match start {
            Some(SuspensionStart { index, time }) => {
                suspended.push(SuspendedSubject { subject: Some(subject), index: index.index(), time_ms: time.0 });
            }
            None => resumed.push(subject),
        }
    }
    PointSuspensions { index: update.index.index(), kind: kind.into(), suspended, resumed, history_hash: 0 }
}

pub fn to_suspension_update(message: &PointSuspensions) -> Result<SuspensionUpdate, Error> {
    let kind = match message.kind() {
        Kind::Change => SuspensionUpdateKind::Change,
        Kind::Page => SuspensionUpdateKind::Page,
        Kind::LastPage => SuspensionUpdateKind::LastPage,
        Kind::Unspecified => {
            return Err(Error::new(ErrorCode::InvalidArgument, format!("suspensions of the kind {}", message.kind)));
        }
    };
    let object = |subject: &ObjectReference| ObjectRef::kept(&subject.object_type, &subject.object_id);
    let mut subjects = Vec::with_capacity(message.suspended.len() + message.resumed.len());
    for SuspendedSubject { subject, index, time_ms } in &message.suspended {
        let start = SuspensionStart { index: Revision::new(*index), time: TimestampMs(*time_ms) };
        subjects.push((object(&subject.clone().unwrap_or_default())?, Some(start)));
    }
    for subject in &message.resumed {
        subjects.push((object(subject)?, None));
    }
    Ok(SuspensionUpdate { index: Revision::new(message.index), kind, subjects })
}
