# Gitea, arranged like the image of its project, but with its built-in SSH server in place of OpenSSH.
# shellcheck shell=bash
add_packages git bash
add_conda_program gitea 1.25.5
add_user git 1000 /data/git
configure <<'END'
{Entrypoint: ["docker-entrypoint.sh"], Cmd: ["gitea", "web"], Volumes: {"/data": {}},
 Env: ["USER=git", "GITEA_CUSTOM=/data/gitea", "GITEA_WORK_DIR=/data/gitea"], ExposedPorts: {"22/tcp": {}, "3000/tcp": {}}}
END
