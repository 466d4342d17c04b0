"""Writes a project as Compose files. What differs between engines comes from the variables of `.env`."""

import json
from typing import Any

from .case import LINKED, LISTED, PROFILE, Mount, Project, Service

Keys = dict[str, Any]

RESTARTS: dict[str, Keys] = {
    "": {},
    "no": {"restart": "no"},
    "on-failure": {"restart": "on-failure"},
    "on-failure:2": {"restart": "on-failure:2"},
    "policy-on-failure": {"deploy": {"restart_policy": {"condition": "on-failure", "max_attempts": 3}}},
    "always": {"restart": "always"},
    "unless-stopped": {"restart": "unless-stopped"},
    "policy-any": {"deploy": {"restart_policy": {"condition": "any"}}},
}

# The entry of `volumes` for each kind of mount. ROOT leads to the project's directory.
MOUNTS: dict[str, str | Keys] = {
    "data": "data:/srv/data",
    "cache": "cache:/srv/cache",
    "device": "device:/srv/device",
    "memory": "memory:/srv/memory",
    "anonymous": "/srv/anonymous",
    "nested": "/srv/project/modules",
    "project": "ROOT/shared:/srv/project",
    "directory": "ROOT/settings:/srv/directory:ro",
    "file": "ROOT/settings/file:/srv/file:ro",
    "host": "${HOST_PATHS}/host:/srv/host",
    "tmpfs": {"type": "tmpfs", "target": "/srv/tmpfs"},
}
VOLUMES: dict[str, Keys] = {
    "data": {},
    "cache": {},
    "device": {"driver_opts": {"type": "none", "o": "bind", "device": "${HOST_PATHS}/device"}},
    "memory": {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}},
}
HOST_PATHS = ("host", "device")
MOUNTED_FILES = {"shared/file": "project\n", "settings/file": "settings\n"}

HEALTH_CHECKS: dict[str, Keys] = {
    "passing": {"test": ["CMD", "test", "-e", "/dev/shm/healthy"], "start_period": "10m"},
    "failing": {"test": ["CMD", "false"]},
}
# The keys that `extends` and an override file take from another file.
MOVED_KEYS = ("volumes", "healthcheck", "restart", "ports")


def volume_entry(mount: Mount, root: str) -> str | Keys:
    entry = MOUNTS[mount.kind]
    if not isinstance(entry, str):
        return entry
    return entry.replace("ROOT", root) + (f":{mount.option}" if mount.option else "")


def dependency_keys(service: Service) -> Keys:
    links = [edge.service for edge in service.dependencies if edge.condition == LINKED]
    edges = [edge for edge in service.dependencies if edge.condition != LINKED]
    if all(edge.condition == LISTED for edge in edges):
        return {"links": links, "depends_on": [edge.service for edge in edges]}

    entries: dict[str, Keys] = {}
    for edge in edges:
        entries[edge.service] = {"condition": edge.condition.replace(LISTED, "service_started")}
        if not edge.required:
            entries[edge.service]["required"] = False
        if edge.restart:
            entries[edge.service]["restart"] = True
    return {"links": links, "depends_on": entries}


def service_keys(service: Service) -> Keys:
    root = ".." if service.layout in ("include", "extends") else "."
    keys: Keys = {
        "image": f"${{REGISTRY}}/{service.image}",
        "environment": {"SERVICE": service.name, "VERSION": str(service.version), "JOURNAL": "${JOURNAL}"},
        "volumes": [volume_entry(mount, root) for mount in service.mounts],
        "networks": list(service.networks),
        **dependency_keys(service),
        **RESTARTS[service.restart],
    }
    if service.health:
        keys["healthcheck"] = {**HEALTH_CHECKS[service.health], "interval": "1s", "retries": 2}
    if service.replicas_key == "deploy":
        keys["deploy"] = {**keys.get("deploy", {}), "replicas": service.replicas}
    elif service.replicas_key or service.replicas != 1:
        keys["scale"] = service.replicas
    if service.has_profile:
        keys["profiles"] = [PROFILE]
    if service.has_port:
        keys["ports"] = [f"${{PORT_{service.name}}}:{service.port}"]
    if service.volumes_from:
        keys["volumes_from"] = [service.volumes_from]
    if service.network_from:
        keys["network_mode"] = f"service:{service.network_from}"
    for hook in service.hooks:
        keys[hook] = [{"command": ["/bin/sh", "/program.sh", "hook", hook]}]
    return {key: value for key, value in keys.items() if value != []}


def to_yaml(value: Any, depth: int = 0) -> str:
    """Blocks down to the keys of a service, and JSON below."""
    if depth == 3 or not isinstance(value, dict) or not value:
        return f" {json.dumps(value)}\n"
    lines = "".join(f"{'  ' * depth}{key}:{to_yaml(entry, depth + 1)}" for key, entry in value.items())
    return f"\n{lines}" if depth else lines


def compose_files(project: Project) -> dict[str, str]:
    """The text of each Compose file, by its path."""
    services: dict[str, Keys] = {"compose.yaml": {}}
    for name, service in project.services.items():
        keys = service_keys(service)
        if service.layout in ("extends", "override"):
            moved = {key: keys.pop(key) for key in MOVED_KEYS if key in keys}
            if service.layout == "extends":
                moved["environment"] = {"VERSION": "0", "SERVICE": keys["environment"].pop("SERVICE")}
                keys["extends"] = {"file": "parts/base.yaml", "service": name}
            else:
                moved["environment"] = {"VERSION": keys["environment"]["VERSION"]}
                keys["environment"]["VERSION"] = "0"
            path = "parts/base.yaml" if service.layout == "extends" else "compose.override.yaml"
            services.setdefault(path, {})[name] = moved
        path = "parts/included.yaml" if service.layout == "include" else "compose.yaml"
        services.setdefault(path, {})[name] = keys

    documents: dict[str, Keys] = {path: {"services": entries} for path, entries in services.items()}
    kinds = {mount.kind for service in project.services.values() for mount in service.mounts}
    networks = {network for service in project.services.values() for network in service.networks}
    sections = {
        "include": ["parts/included.yaml"] if "parts/included.yaml" in services else [],
        "volumes": {name: keys for name, keys in VOLUMES.items() if name in kinds},
        "networks": {name: {"internal": True} if name == "inner" else {} for name in sorted(networks)},
    }
    documents["compose.yaml"].update({key: value for key, value in sections.items() if value})
    return {path: to_yaml(document) for path, document in documents.items()}
