//! The reasons why an agent doesn't fit an instance. The SDK's [`Mismatch`] can't get new variants.

use api::reasons::{KEPT_FOR_GPUS, KEPT_FOR_GPUS_TEXT};
use sdk::explanation::Mismatch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unfit {
    Mismatch(Mismatch),
    /// The agent has GPUs, and the app needs none.
    KeptForGpus,
    /// The app's named volumes are on other hosts.
    LacksVolumes,
    /// The agent takes only tasks whose volumes it has.
    DiskFull,
}

/// Each method is that of [`Mismatch`].
impl Unfit {
    pub fn name(self) -> &'static str {
        match self {
            Unfit::Mismatch(mismatch) => mismatch.name(),
            Unfit::KeptForGpus => KEPT_FOR_GPUS,
            Unfit::LacksVolumes => "UnfulfilledConstraint",
            Unfit::DiskFull => "InsufficientDisk",
        }
    }

    pub fn general_text(self) -> &'static str {
        match self {
            Unfit::Mismatch(mismatch) => mismatch.general_text(),
            Unfit::KeptForGpus => "reserved for GPU apps",
            Unfit::LacksVolumes => "named volumes missing",
            Unfit::DiskFull => "disk full",
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Unfit::Mismatch(mismatch) => mismatch.text(),
            Unfit::KeptForGpus => KEPT_FOR_GPUS_TEXT,
            Unfit::LacksVolumes => "it doesn't have the app's named volumes",
            Unfit::DiskFull => "its disk is full",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Unfit::Mismatch(mismatch) => mismatch.remedy(),
            Unfit::KeptForGpus => {
                "Add agents without GPUs, or start Marathon with --gpu_scheduling_behavior=unrestricted."
            }
            Unfit::LacksVolumes => {
                "The app stays with its data; see `tepui volume list`. If that is missing, `tepui status` says what can be done."
            }
            Unfit::DiskFull => "Free space on the agent; `tepui status` names the disk.",
        }
    }
}
