#!/usr/bin/env bash
# Every spelling of a mount's source leads to the same files, and a nested source is a part of its parent.
# shellcheck source=integration/docker/common.sh
. ../common.sh

look() {
    see "$1, own directories" inside apart 'grep . /m/*/* /read-only/* /file'
    see "$1, one directory" inside same 'grep . /m/*/*'
    see "$1, outer service first" inside first 'grep -r . /media | sort'
    see "$1, outer service first, inner" inside second 'grep . /downloads/*'
    see "$1, outer service last" inside second 'grep -r . /site | sort'
    see "$1, outer service last, inner" inside first 'grep . /uploads/*'
    see "$1, nested in one service" inside first 'grep -r . /outer-* /inner-* | sort'
    see "$1, subpath" inside part 'grep -r . /part | sort'
    see "$1, whole volume" inside first 'grep -r . /store | sort'
}

export IN_HOME=${PWD#"$HOME"/}
sed -i "s|ABSOLUTE|$PWD|" compose.yaml
for directory in plain slash variable absolute dots long tilde read-only shared \
    media{,/downloads} site{,/uploads} outer-{first,last}{,/inner}; do
    mkdir "$directory"
    echo "$directory" >"$directory/seed"
done
echo file >file
push busybox

# Docker requires that a subpath exists.
step up -d apart same first second
inside first 'mkdir -p /store/one/part && echo whole | tee /store/beside /store/one/part/from-whole' >&2
step up -d
inside apart 'echo apart | tee /m/plain/new /m/variable/new /m/absolute/new /m/tilde/new' >&2
inside same 'echo same | tee /m/variable/by-variable /m/tilde/by-tilde' >&2
inside first 'echo first | tee /shared/new /media/downloads/from-outer /uploads/from-inner /inner-last/new /inner-first/new' >&2
inside second 'echo second | tee /downloads/from-inner /site/uploads/from-outer' >&2
inside part 'echo part >/part/from-part'
see 'write to a read-only directory' inside apart 'touch /read-only/new'
look written

step down
step up -d
look 'after down'
step down
