//! The reasons why an agent doesn't fit an instance. The SDK's [`Mismatch`] can't get new variants.

use sdk::explanation::Mismatch;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unfit {
    Mismatch(Mismatch),
    /// The agent has GPUs, and the app needs none.
    KeptForGpus,
}

/// Each method is that of [`Mismatch`].
impl Unfit {
    pub fn name(self) -> &'static str {
        self.word(Mismatch::name, "DeclinedScarceResources")
    }

    pub fn general_text(self) -> &'static str {
        self.word(Mismatch::general_text, "only apps with gpus")
    }

    pub fn text(self) -> &'static str {
        self.word(Mismatch::text, "it has GPUs, and is kept for apps that request some")
    }

    pub fn remedy(self) -> &'static str {
        let remedy =
            "Add agents without GPUs, or start Marathon with --gpu_scheduling_behavior=unrestricted.";
        self.word(Mismatch::remedy, remedy)
    }

    fn word(self, of_mismatch: fn(Mismatch) -> &'static str, of_gpus: &'static str) -> &'static str {
        match self {
            Unfit::Mismatch(mismatch) => of_mismatch(mismatch),
            Unfit::KeptForGpus => of_gpus,
        }
    }
}
