# OpenSSH as an SFTP server that confines users to their home directories, arranged like atmoz/sftp.
# shellcheck shell=bash
add_packages openssh-server
add_user sshd 100 /nonexistent
mkdir -p run/sshd etc/ssh/authorized_keys
cat >etc/ssh/sshd_config <<'END'
HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile /etc/ssh/authorized_keys/%u
Subsystem sftp internal-sftp
ForceCommand internal-sftp
ChrootDirectory %h
END
configure <<<'{Entrypoint: ["docker-entrypoint.sh"], ExposedPorts: {"22/tcp": {}}}'
