//! Reads the `linuxInfo` of an app's container, a pod, or a pod's container. The messages are Marathon's.

use scheduling::json::Field;

use crate::logic::spec::{IpcInfo, IpcMode, LinuxInfo, Seccomp};

/// `None` if it sets nothing, so that an empty object changes no definition.
pub(super) fn read(parent: &Field<'_>) -> Option<LinuxInfo> {
    let field = parent.get("linuxInfo");
    field.object()?;

    let info =
        LinuxInfo { seccomp: read_seccomp(&field.get("seccomp")), ipc_info: read_ipc(&field.get("ipcInfo")) };
    (info != LinuxInfo::default()).then_some(info)
}

/// The `linuxInfo` of a pod itself, which is that of its executor.
pub(super) fn read_of_pod(pod: &Field<'_>) -> Option<LinuxInfo> {
    let info = read(pod)?;
    if info.seccomp.is_some() {
        pod.get("linuxInfo")
            .get("seccomp")
            .refuse("Seccomp configuration on executor level is not supported");
    }
    Some(info)
}

fn read_seccomp(field: &Field<'_>) -> Option<Seccomp> {
    field.object()?;
    let profile_name = field.get("profileName").filled_text();
    let unconfined = field.get("unconfined").boolean().unwrap_or(false);

    match (&profile_name, unconfined) {
        (Some(_), true) => field.refuse("Seccomp unconfined can NOT be true when Profile is defined"),
        (None, false) => field.refuse("Seccomp unconfined must be true when Profile is NOT defined"),
        _ => {}
    }
    Some(Seccomp { profile_name, unconfined })
}

fn read_ipc(field: &Field<'_>) -> Option<IpcInfo> {
    field.object()?;
    let modes = [("PRIVATE", IpcMode::Private), ("SHARE_PARENT", IpcMode::ShareParent)];
    let mode = field.get("mode").required("a mode is needed: PRIVATE or SHARE_PARENT").word(&modes)?;
    let shm_size = field.get("shmSize").whole();

    if mode == IpcMode::ShareParent && shm_size.is_some() {
        field.refuse("ipcInfo shmSize can NOT be set when mode is SHARE_PARENT");
    }
    Some(IpcInfo { mode, shm_size })
}
