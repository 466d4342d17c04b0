"""The projects' images: busybox and `program.sh`, with and without files at the mount points."""

import hashlib
import io
import json
import platform
import shutil
import tarfile
import urllib.request
from pathlib import Path

IMAGES = ("plain", "filled", "declaring")
# All images that have files here have the same, so it doesn't matter which of them fills a volume.
FILLED_PATHS = ("data", "cache", "anonymous", "declared", "project/modules")
PROGRAMS = ("sh", "nc", "httpd", "grep", "sort", "tail", "stat", "rm", "test", "false")
MEDIA_TYPE = "application/vnd.oci.image"

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def layer(image: str) -> bytes:
    busybox = shutil.which("busybox")
    assert busybox, "the images need a static busybox"
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:

        def add(path: str, kind: bytes, content: bytes = b"", owner: int = 0, link: str = "") -> None:
            entry = tarfile.TarInfo(path)
            entry.type, entry.size, entry.uid, entry.linkname, entry.mode = (
                kind,
                len(content),
                owner,
                link,
                0o755,
            )
            tar.addfile(entry, io.BytesIO(content))

        for path in ("bin", "etc", "srv", "tmp"):
            add(path, tarfile.DIRTYPE)
        add("bin/busybox", tarfile.REGTYPE, Path(busybox).read_bytes())
        add("program.sh", tarfile.REGTYPE, Path(__file__).with_name("program.sh").read_bytes())
        for program in PROGRAMS:
            add(f"bin/{program}", tarfile.SYMTYPE, link="busybox")
        if image != "plain":
            add("srv/project", tarfile.DIRTYPE)
            for path in FILLED_PATHS:
                add(f"srv/{path}", tarfile.DIRTYPE, owner=33)
                add(f"srv/{path}/seed", tarfile.REGTYPE, b"image\n", owner=33)
    return archive.getvalue()


def send(method: str, url: str, body: bytes, media_type: str = "application/octet-stream") -> str:
    request = urllib.request.Request(url, body, {"Content-Type": media_type}, method=method)
    with OPENER.open(request) as response:
        return str(response.headers["Location"])


def upload(repository: str, blob: bytes, kind: str) -> dict[str, object]:
    digest = f"sha256:{hashlib.sha256(blob).hexdigest()}"
    location = send("POST", f"{repository}/blobs/uploads/", b"")
    send("PUT", f"{location}&digest={digest}", blob)
    return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": digest, "size": len(blob)}


def push(registry: str) -> None:
    for image in IMAGES:
        repository = f"http://{registry}/v2/{image}"
        files = upload(repository, layer(image), "layer.v1.tar")
        settings = {
            "Entrypoint": ["/bin/sh", "/program.sh"],
            "Cmd": ["service"],
            "Env": ["PATH=/bin", f"IMAGE={image}"],
            "Volumes": {"/srv/declared": {}} if image == "declaring" else {},
        }
        config = {
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "os": "linux",
            "config": settings,
            "rootfs": {"type": "layers", "diff_ids": [files["digest"]]},
        }
        manifest = {
            "schemaVersion": 2,
            "config": upload(repository, json.dumps(config).encode(), "config.v1+json"),
            "layers": [files],
        }
        body = json.dumps(manifest).encode()
        send("PUT", f"{repository}/manifests/latest", body, f"{MEDIA_TYPE}.manifest.v1+json")
