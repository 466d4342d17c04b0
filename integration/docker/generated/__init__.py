"""Generates Compose projects with sequences of commands, and compares Docker Compose and tepui on them.

`generate` turns a seed into a `case`, within the `rules` that keep Docker's own races out. A `stage` has the
project on one engine: `files` writes it, and its containers all run `program.sh`, directed by `containers`.
`play` records on Docker what `observe` sees after each step, and each cluster must then show the same, apart
from what `deliberate` allows for. `shrink` reduces a case that differs.

integration/tests/all/system/docker/generated.rs starts the engines, and runs this package.
"""
