# Targets for users and contributors. Each but `check` installs the packages that it needs; tools/scripts/deps.sh says what for.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.DEFAULT_GOAL := help
.PHONY: help build release install packages demo check test test-system test-packages test-frameworks test-applications test-upgrade lint docs deny bench soak deps

TARGET := $(or $(CARGO_TARGET_DIR),target)
PREFIX ?= /usr/local

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "make %-17s %s\n", $$1, $$2}'

deps: ## install what building and testing need (Debian, Ubuntu)
	@tools/scripts/deps.sh test

build: ## build the optimised binary: target/release/tepui
	@tools/scripts/deps.sh build
	cargo build --release --locked --bin tepui

# The same binary as target/dist/tepui.
release: build
	@install -D "$(TARGET)/release/tepui" "$(TARGET)/dist/tepui"

install: build ## install it as /usr/local/bin/tepui, where sudo finds it; PREFIX changes /usr/local
	@. tools/scripts/common.sh
	copy=(install -D -m 755 "$(TARGET)/release/tepui" "$(DESTDIR)$(PREFIX)/bin/tepui")
	"$${copy[@]}" 2>/dev/null || as_root "$${copy[@]}"
	echo "installed $(DESTDIR)$(PREFIX)/bin/tepui"

packages: build ## build a package for Debian and Ubuntu, and an archive for others: target/packages
	@tools/scripts/packages.sh "$(TARGET)/release/tepui" "$(TARGET)/packages"

demo: ## show a cluster on this machine: two schedulers, and an app that survives its agent; Ctrl-C ends it
	@tools/scripts/demo.sh

check: ## formatting, clippy, unit tests and the simulation; needs no root and installs nothing
	@tools/scripts/check.sh

test: ## unit tests, the simulation, and the main path with real containers; ONLY='test(NAME)' selects others too
	@tools/scripts/test.sh

test-system: ## all other tests and lints, as root: the manual, a virtual machine, three servers, faults; ONLY selects some
	@tools/scripts/test.sh system

test-packages: ## install and upgrade the optimised package in virtual machines; PACKAGE= or BINARY= saves the build
	@tools/scripts/test_packages.sh

test-frameworks: ## run Spark, Airflow, Toil and other real frameworks; ONLY='toil spark' selects some
	@tools/scripts/test_frameworks.sh $(ONLY)

test-applications: ## run PostgreSQL, etcd and other real applications on tepui and on Docker; ONLY='redis etcd' selects some
	@tools/scripts/test_applications.sh $(ONLY)

test-upgrade: ## upgrade a running cluster of the last release, which is built once; FROM=COMMIT starts from another
	@tools/scripts/test_upgrade.sh $(FROM)

lint: ## check formatting and lints
	@tools/scripts/deps.sh build
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --locked -- -D warnings
	tools/scripts/lint_scripts.sh

docs: ## build the manual with mdBook: target/book/index.html
	@tools/scripts/deps.sh docs
	. tools/scripts/common.sh
	mdbook build docs --dest-dir "$$(target_dir)/book"

deny: ## check licences, sources and duplicates of dependencies
	@tools/scripts/deps.sh deny
	. tools/scripts/common.sh
	cargo deny check bans licenses sources

bench: ## run the benchmarks, each next to another tool in the same run
	@. tools/scripts/common.sh
	require_containers
	tools/scripts/deps.sh bench
	cargo build --release --locked --workspace --bins
	"$(TARGET)/release/bench"

soak: ## run for hours: 100,000 seeds of the simulation (SIM_SEEDS), 10,000 tasks (TASKS), long tests and fuzzing (FUZZ_SECONDS)
	@tools/scripts/soak.sh
