//! Classifies commands by whether they may affect every permission check, as a schema change does, or only change
//! tuples or do housekeeping. The tuples that an entry changes are recorded separately, when they are committed,
//! whatever the command.

use crate::{AlterStore, CommandBody, OpenfgaChange, StoreAlteration};

impl CommandBody {
    /// Whether every linearizable check must wait until this command is stable (applied by every holder of a read
    /// lease). A command that is not named here has that effect.
    pub fn concerns_every_check(&self) -> bool {
        let changes_only_tuples = matches!(
            self.change(),
            Self::WriteTuples(_)
                | Self::DeleteTuples(_)
                | Self::DeleteStep(_)
                | Self::DeleteObject(_)
                | Self::Prescanned(_)
                | Self::RemoveExpired(_)
                | Self::UndoTuples(_)
                | Self::GuardedUndo(_)
                | Self::Ingest(_)
                | Self::ChangeSource(_)
                | Self::Modelled(OpenfgaChange::WriteTuples(_) | OpenfgaChange::WriteDated { .. })
        );
        // The cluster proposes these itself, some just when a member or an edge fails: checks must not stall then.
        let is_upkeep = matches!(
            self.change(),
            Self::AdvanceWatermark { .. }
                | Self::AdmitNode(_)
                | Self::SetLocality { .. }
                | Self::AnnounceMemberChange
                | Self::ChangePoints(_)
                | Self::ChangeReadLeases(_)
                | Self::ChangeBackups(_)
        );
        // A store that is receiving answers no check.
        let is_received =
            matches!(self.change(), Self::AlterStore(AlterStore { change: StoreAlteration::Receive { .. }, .. }));
        !changes_only_tuples && !is_upkeep && !is_received
    }
}
