#!/usr/bin/env bash
# Lints the shell, Python and JavaScript files that are not in tools/scripts/lint/exempt.txt, and the GitHub workflows.
# Test files (under integration/ or a tests/ directory) are linted but not type-checked, but for the generator of
# Compose projects.
# A linter is installed when there first is a file for it: system packages with apt, the rest into target/tools/lint.
# Usage: lint_scripts.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=tools/scripts/common.sh
. tools/scripts/common.sh

# The Go of Debian 12 and Ubuntu 22.04 can build this version.
ACTIONLINT_VERSION=1.7.7
ESLINT_CONFIG=tools/scripts/lint/eslint.config.mjs

tools=$(realpath -m "$(target_dir)/tools/lint")
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
shell_files=()
python_files=()
javascript_files=()
workflow_files=()
failed=()

# Prints the tracked and new files, separated by NUL. Without Git, it prints all files but build output.
list_files() {
    if [ -e .git ] && command -v git >/dev/null; then
        git ls-files -z --cached --others --exclude-standard
    else
        find . \( -name .git -o -name node_modules -o -path ./target -o -path ./tepui-dev \
            -o -path "./$(realpath -m --relative-to=. "$(target_dir)")" \) -prune -o -type f -printf '%P\0'
    fi
}

classify_by_shebang() {
    local file=$1
    local line=
    local shebang='^#!(.*[/ ])?(sh|bash|dash|ksh|python[0-9.]*|node|nodejs)([[:space:]]|$)'
    [ -r "$file" ] || die "failed to read $file"
    # `read` fails on a last line without a newline, but still sets the variable.
    LC_ALL=C IFS= read -r -n 200 line <"$file" || true
    [[ $line =~ $shebang ]] || return 0
    case "${BASH_REMATCH[2]}" in
    python*) python_files+=("$file") ;;
    node*) javascript_files+=("$file") ;;
    *) shell_files+=("$file") ;;
    esac
}

classify_files() {
    local file
    local -A exempt
    while IFS= read -r file; do
        [[ -z $file || $file == '#'* ]] || exempt[$file]=1
    done <tools/scripts/lint/exempt.txt
    # A process substitution would hide a failure of Git, and an empty list passes.
    list_files >"$scratch/files" || die "failed to list the source files"
    while IFS= read -r -d '' file; do
        # Git also lists files that were deleted but not staged.
        [[ -f $file && ! -L $file && -z ${exempt[$file]:-} ]] || continue
        case "$file" in
        # A library, as its authors have published it.
        *.min.js) ;;
        .github/workflows/*.yml | .github/workflows/*.yaml) workflow_files+=("$file") ;;
        *.sh | *.bash) shell_files+=("$file") ;;
        *.py | *.pyi) python_files+=("$file") ;;
        *.js | *.mjs | *.cjs) javascript_files+=("$file") ;;
        *) classify_by_shebang "$file" ;;
        esac
    done <"$scratch/files"
}

is_test() {
    [[ $1 != integration/docker/generated/* && ($1 == integration/* || /$1 == */tests/*) ]]
}

apt_install() {
    command -v apt-get >/dev/null || die "apt-get is not available; install these packages yourself: $*"
    echo "installing $*"
    local install=(env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@")
    # The package lists may be missing or out of date.
    (as_root "${install[@]}") >/dev/null 2>&1 && return
    as_root apt-get update -qq
    as_root "${install[@]}" >/dev/null || die "failed to install $*"
}

# Runs `install_NAME DIRECTORY`, unless the directory was already installed from the same pins.
ensure_installed() {
    local name=$1
    local pins=$2
    local directory=$tools/$name
    [ "$(cat "$directory/stamp" 2>/dev/null)" != "$pins" ] || return 0
    echo "installing $name into $directory"
    rm -rf "$directory"
    "install_$name" "$directory"
    echo "$pins" >"$directory/stamp"
}

install_python() {
    # With several Pythons (pyenv, conda), apt installs the venv module only for the system's.
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || apt_install python3 python3-venv
    /usr/bin/python3 -m venv "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check --require-hashes --only-binary :all: \
        -r tools/scripts/lint/requirements.txt || die "failed to install ruff and mypy from PyPI"
}

install_javascript() {
    mkdir -p "$1"
    cp tools/scripts/lint/package.json tools/scripts/lint/package-lock.json "$1/"
    npm ci --prefix "$1" --include=dev --engine-strict --ignore-scripts --no-audit --no-fund --loglevel=error \
        >/dev/null || die "failed to install eslint and tsc from npm; they need Node.js 18.18 or newer"
}

# Debian 12 does not package actionlint, and its authors publish it neither on PyPI nor on npm.
install_actionlint() {
    local installed
    installed=$(actionlint -version 2>/dev/null || true)
    installed=${installed%%$'\n'*}
    if [ "${installed#v}" = "$ACTIONLINT_VERSION" ]; then
        install -D "$(command -v actionlint)" "$1/bin/actionlint"
    elif command -v micromamba >/dev/null; then
        micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge --no-deps \
            "actionlint=$ACTIONLINT_VERSION" || die "failed to install actionlint from conda-forge"
    else
        command -v go >/dev/null || apt_install golang-go ca-certificates
        GOBIN=$1/bin GOPATH=$scratch/go GOCACHE=$scratch/go-cache CGO_ENABLED=0 go install -modcacherw \
            "github.com/rhysd/actionlint/cmd/actionlint@v$ACTIONLINT_VERSION" ||
            die "failed to build actionlint; put actionlint $ACTIONLINT_VERSION or micromamba on the PATH"
    fi
}

ensure_shellcheck() {
    command -v shellcheck >/dev/null || apt_install shellcheck
}

# Runs a linter and records its failure, so that one run shows the findings of all linters.
run_linter() {
    local name=$1
    shift
    "$@" || failed+=("$name")
}

lint_shell() {
    ensure_shellcheck
    run_linter shellcheck shellcheck --norc --external-sources -- "${shell_files[@]}"
}

lint_python() {
    local file
    local bin=$tools/python/bin
    local ruff_options=(--quiet --no-cache --config tools/scripts/lint/ruff.toml)
    # A virtual environment breaks when it is moved or its Python is upgraded.
    ensure_installed python "$tools $(/usr/bin/python3 -V 2>&1) $(sha256sum <tools/scripts/lint/requirements.txt)"
    run_linter "ruff check" "$bin/ruff" check "${ruff_options[@]}" -- "${python_files[@]}"
    run_linter "ruff format" "$bin/ruff" format --diff "${ruff_options[@]}" -- "${python_files[@]}"
    # One run for each file, because mypy rejects two scripts with the same name.
    for file in "${python_files[@]}"; do
        is_test "$file" || run_linter "mypy ($file)" "$bin/mypy" --strict --config-file= --python-version 3.10 \
            --no-error-summary --cache-dir "$tools/python/mypy-cache" -- "$file"
    done
}

# Prints a tsc project for the given files that finds the installed packages.
print_tsc_project() {
    node - "$tools/javascript/node_modules" "$scratch/javascript" "$@" <<'END'
const { resolve } = require("node:path");
const [modules, copies, ...files] = process.argv.slice(2);
console.log(JSON.stringify({
  extends: resolve("tools/scripts/lint/tsconfig.json"),
  compilerOptions: { typeRoots: [`${modules}/@types`], paths: { "*": [`${modules}/*`] }, rootDirs: [resolve(), copies] },
  files: files.map((file) => resolve(file)),
}));
END
}

lint_javascript() {
    local file
    local sources=()
    local bin=$tools/javascript/node_modules/.bin
    { command -v node && command -v npm; } >/dev/null || apt_install nodejs npm
    ensure_installed javascript "$(sha256sum <tools/scripts/lint/package-lock.json)"
    cp "$ESLINT_CONFIG" "$tools/javascript/"
    run_linter eslint "$bin/eslint" --config "$tools/javascript/eslint.config.mjs" --max-warnings 0 \
        -- "${javascript_files[@]}"
    for file in "${javascript_files[@]}"; do
        if is_test "$file"; then
            continue
        elif [[ $file =~ \.[cm]?js$ ]]; then
            sources+=("$file")
        else
            # tsc rejects files without a known extension.
            install -D "$file" "$scratch/javascript/$file.js"
            sources+=("$scratch/javascript/$file.js")
        fi
    done
    [ "${#sources[@]}" -gt 0 ] || return 0
    print_tsc_project "${sources[@]}" >"$scratch/tsconfig.json"
    run_linter tsc "$bin/tsc" --project "$scratch/tsconfig.json"
}

lint_workflows() {
    # Without shellcheck, actionlint silently skips the `run` steps.
    ensure_shellcheck
    ensure_installed actionlint "$ACTIONLINT_VERSION"
    run_linter actionlint "$tools/actionlint/bin/actionlint" -- "${workflow_files[@]}"
}

classify_files
# ESLint's own configuration is linted with other JavaScript, but is no reason to install Node.js by itself.
[ "${javascript_files[*]}" != "$ESLINT_CONFIG" ] || javascript_files=()

mkdir -p "$tools"
exec 9>"$tools/lock"
flock 9
[ "${#shell_files[@]}" -eq 0 ] || lint_shell
[ "${#python_files[@]}" -eq 0 ] || lint_python
[ "${#javascript_files[@]}" -eq 0 ] || lint_javascript
[ "${#workflow_files[@]}" -eq 0 ] || lint_workflows

if [ "${#failed[@]}" -gt 0 ]; then
    printf -v names '%s, ' "${failed[@]}"
    die "linters failed: ${names%, }"
fi
printf 'linted %d shell, %d Python, %d JavaScript and %d workflow files\n' \
    "${#shell_files[@]}" "${#python_files[@]}" "${#javascript_files[@]}" "${#workflow_files[@]}"
