//! Classifies commands by whether they may affect every permission check, as a schema change does, or only change
//! tuples or do housekeeping. The tuples that an entry changes are recorded separately, when they are committed,
//! whatever the command.

use crate::{CommandBody, OpenfgaChange, SourceChange, StoreAlteration};

impl CommandBody {
    /// Whether every linearizable check must wait until this command is stable (applied by every holder of a read
    /// lease). If in doubt, a new command says yes: that only delays checks, while a wrong no makes local reads stale.
    pub fn concerns_every_check(&self) -> bool {
        match self {
            Self::Authored(authored) => authored.change.concerns_every_check(),
            // These change only tuples.
            Self::WriteTuples(_)
            | Self::DeleteTuples(_)
            | Self::DeleteStep(_)
            | Self::DeleteObject(_)
            | Self::Prescanned(_)
            | Self::RemoveExpired(_)
            | Self::UndoTuples(_)
            | Self::GuardedUndo(_)
            | Self::Ingest(_) => false,
            Self::ChangeSource(source) => match source.change {
                // These change tuples, or what only the source's connector reads.
                SourceChange::Register { .. }
                | SourceChange::Open(_)
                | SourceChange::Release(_)
                | SourceChange::BeginReconcile { .. }
                | SourceChange::StartSweep { .. }
                | SourceChange::ConfirmSweep
                | SourceChange::Sweep(_)
                | SourceChange::Retry { .. }
                | SourceChange::Forget { .. }
                | SourceChange::Remove { .. }
                | SourceChange::RemoveStep { .. } => false,
                // A maximum silence turns answers into errors, and changes no decision. Connectors report each second.
                SourceChange::SetMaxSilence { .. } | SourceChange::Current { .. } => false,
            },
            Self::Modelled(change) => match change {
                OpenfgaChange::WriteTuples(_) | OpenfgaChange::WriteDated { .. } => false,
                OpenfgaChange::CreateStore { .. }
                | OpenfgaChange::WriteModel(_)
                | OpenfgaChange::WriteModelOnce { .. }
                | OpenfgaChange::ReplaceModel { .. }
                | OpenfgaChange::WriteAssertions { .. } => true,
            },
            // The cluster proposes these itself, some just when a member or an edge fails: checks must not stall then.
            Self::AdvanceWatermark { .. }
            | Self::AdmitNode(_)
            | Self::SetLocality { .. }
            | Self::AnnounceMemberChange
            | Self::ChangePoints(_)
            | Self::ChangeReadLeases(_)
            | Self::ChangeBackups(_) => false,
            // A store that is receiving answers no check.
            Self::AlterStore(alter) => !matches!(alter.change, StoreAlteration::Receive { .. }),
            Self::WriteSchema(_)
            | Self::ChangeReleases(_)
            | Self::SetShadow(_)
            | Self::ChangeCounter(_)
            | Self::ChangeSuspensions(_)
            | Self::KeyedSuspensions { .. }
            | Self::SetFloors(_)
            | Self::CreateStore(_)
            | Self::DeleteStore(_)
            | Self::RaiseLevel(_)
            | Self::SetHomeRegion { .. }
            | Self::RepairTime(_) => true,
        }
    }
}
