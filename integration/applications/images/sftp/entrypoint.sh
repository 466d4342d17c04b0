#!/bin/sh
# Creates the user of the argument NAME:UID:DIRECTORY, who logs in with the keys in ~/.ssh/keys, and starts sshd.
set -e
IFS=: read -r name uid directory <<END
$1
END
grep -q "^$name:" /etc/passwd || echo "$name:*:$uid:100::/home/$name:/bin/sh" >>/etc/passwd
mkdir -p "/home/$name/$directory"
chown "$name" "/home/$name/$directory"
cat "/home/$name"/.ssh/keys/* >"/etc/ssh/authorized_keys/$name"
exec /usr/sbin/sshd -D -e
