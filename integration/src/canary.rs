//! A secret that must never leak: it is planted in a task, and tests search responses, logs and files for it.

use wire::v1;

/// The secret's value.
pub const CANARY: &str = "canary-of-a-secret";
/// The same value in base64, as JSON encodes bytes.
pub const ENCODED: &str = "Y2FuYXJ5LW9mLWEtc2VjcmV0";

pub fn secret() -> v1::Secret {
    v1::Secret {
        r#type: Some(v1::secret::Type::Value.into()),
        value: Some(v1::secret::Value { data: CANARY.into() }),
        ..Default::default()
    }
}

/// An environment with a variable that holds the secret.
pub fn environment() -> v1::Environment {
    let variable = v1::environment::Variable {
        name: "TOKEN".to_owned(),
        r#type: Some(v1::environment::variable::Type::Secret.into()),
        secret: Some(secret()),
        ..Default::default()
    };
    v1::Environment { variables: vec![variable] }
}

/// A container whose image is pulled with the secret as login.
pub fn container() -> v1::ContainerInfo {
    let docker =
        v1::image::Docker { name: "busybox".to_owned(), config: Some(secret()), ..Default::default() };
    let image =
        v1::Image { r#type: v1::image::Type::Docker.into(), docker: Some(docker), ..Default::default() };
    v1::ContainerInfo {
        r#type: v1::container_info::Type::Mesos.into(),
        mesos: Some(v1::container_info::MesosInfo { image: Some(image) }),
        ..Default::default()
    }
}

/// Whether the planted secret is in these bytes.
pub fn leaks_in(body: &[u8]) -> bool {
    [CANARY, ENCODED].iter().any(|canary| body.windows(canary.len()).any(|part| part == canary.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canary_is_found_in_json_and_protobuf() {
        let task = v1::Task { container: Some(Box::new(container())), ..Default::default() };
        assert!(leaks_in(wire::json::to_string(&task).as_bytes()));
        assert!(leaks_in(&wire::proto::encode(&task)));
        assert!(!leaks_in(b"canary"));
    }
}
