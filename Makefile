# Every task of the project, except the steps of a release: those are in deploy/release.sh.
# `make help` prints the "##@" headings and the "##" descriptions.
# Some targets offer a choice: `make bench WHAT=smtp` runs the rule bench/smtp.
.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's|^\([a-z/-]*\):.*|\1|p' Makefile)

# The rules of the target $1 that WHAT selects. $2 is the default.
chosen = $(addprefix $1/,$(or $(WHAT),$2))

# Runs if WHAT is missing or unknown.
test/% lint/% generate/% proof/% soak/% interop/% chart/% bench/%:
	@echo 'make $(@D) needs one of these choices$(if $(WHAT), instead of WHAT=$*):' >&2
	@awk -F ':.*## ' 'sub("^$(@D)/", "WHAT=") && NF > 1 { printf "  %-19s%s\n", $$1, $$2 }' Makefile >&2
	@exit 2

##@ Try Postrider

help: ## Show this list
	@awk -F ':.*## ' 'NR == FNR { if (NF > 1 && split($$1, name, "/") == 2) choices[name[1]] = choices[name[1]] " " name[2]; next } \
	  /^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
	  /^[a-z-]+:.*## / { printf "  %-15s%s\n", $$1, $$2; if ($$1 in choices) printf "  %-15sWHAT:%s\n", "", choices[$$1] }' Makefile Makefile

demo: tools build ## Send 5,000 messages through a local cluster, and check every record
	target/debug/postrider demo

up: tools build ## Run all services in the foreground, with simulated mail servers
	target/debug/postrider all --embedded --mailsim

observe: tools build ## Like `up`, and also run Prometheus with the metrics and alerts
	@deploy/tools.sh observe
	@deploy/observe.sh

# Selecting an example makes cargo resolve features as it does for the tests, so both use the same compiled libraries.
# With `--package`, cargo would compile all of our crates a second time. So the longer tests use `--workspace`, too.
SHARED_BUILD = --locked --workspace --example submit

build: ## Build the binary for trials and development: target/debug/postrider
	cargo build $(SHARED_BUILD) --bin postrider
	@echo 'To run it as "postrider": export PATH="$(CURDIR)/target/debug:$$PATH"'

production: ## Build the optimised binary: target/production/postrider
	cargo build --locked --profile production --package postrider

package: ## Build the Debian package, with the optimised binary: target/dist/postrider_*.deb
	@deploy/release.sh package

image: ## Build the image with docker, podman or buildah; IMAGE sets its name
	@deploy/image.sh

tools: ## Install nats-server, redis-server and PostgreSQL
	@deploy/tools.sh

##@ Check a change

check: lint/rust lint/docs test/all ## Check the format, the lints and the API docs, and run both tiers of tests

# FILTER="a_killed_ a_full_" selects tests, from both tiers.
test: $(call chosen,test,fast) ## Run the tests, with small numbers of messages; by default the fast tier

test/fast: tools ## Run all unit tests, and the cluster tests that are not in tests/slow.txt
	@tests/scripts/test.sh fast $(FILTER)

test/slow: tools ## Run the cluster tests in tests/slow.txt, and the doctests
	@tests/scripts/test.sh slow $(FILTER)

test/all: tools ## Run both tiers
	@tests/scripts/test.sh all $(FILTER)

fmt: ## Format the code
	cargo fmt --all

lint: $(call chosen,lint,rust) ## Check the sources without running them; by default with rustfmt and clippy

lint/rust: ## Check the format and run clippy; warnings are errors
	cargo fmt --all --check
	cargo clippy --locked --workspace --all-targets -- --deny warnings

lint/docs: ## Check the API docs; warnings are errors
	RUSTDOCFLAGS="--deny warnings" cargo doc --locked --workspace --no-deps --quiet

# The second comparison includes the internal messages. They may be renamed, but stored bytes must stay readable.
lint/proto: ## Lint the protos, and check them for breaking changes
	@deploy/tools.sh buf
	.tools/bin/buf lint proto
	.tools/bin/buf breaking proto --against proto/baseline.binpb
	cd proto && ../.tools/bin/buf breaking --against baseline.binpb --config '{"version": "v2", "breaking": {"use": ["WIRE"]}}'

lint/dependencies: ## Check the dependencies' licences and sources, and for banned crates
	@deploy/tools.sh cargo-deny
	.tools/bin/cargo-deny --locked check licenses bans sources

lint/advisories: ## Check the dependencies for known vulnerabilities (needs GitHub)
	@deploy/tools.sh cargo-deny
	.tools/bin/cargo-deny --locked check advisories

lint/workflows: ## Check the GitHub Actions workflows
	@deploy/tools.sh actionlint
	.tools/bin/actionlint .github/workflows/*.yaml

docs: ## Build the documentation site, and check all links between pages: target/docs/site
	@deploy/tools.sh docs
	.tools/docs/bin/python -B docs/site/prepare.py
	.tools/docs/bin/zensical build --strict --config-file target/docs/mkdocs.yml
	@echo 'To read it: python3 -m http.server --bind 127.0.0.1 --directory target/docs/site'

generate: $(call chosen,generate,text) ## Update generated files; by default all that are made from the code

generate/text: ## Write the configuration reference, OpenAPI, the SDKs' types, the list of metrics, dashboards, alerts and runbooks
	cargo build --quiet $(SHARED_BUILD) --bin postrider --bin xtask
	target/debug/postrider config-reference > docs/reference/config.md
	target/debug/postrider config-reference --simulator > docs/internals/simulator.md
	target/debug/xtask
	sdk/generate.py
	rm -rf helm/postrider/files/dashboards && cp -r deploy/grafana helm/postrider/files/dashboards && cp deploy/prometheus/postrider.rules.yaml helm/postrider/files/rules.yaml

generate/baseline: ## Make today's protos the baseline of `make lint WHAT=proto`
	@deploy/tools.sh buf
	.tools/bin/buf build proto --exclude-source-info --output proto/baseline.binpb

generate/fixture: tools build ## Keep this version's data in tests/fixtures, for the test of upgrades (needs root)
	$(SERVER_TEST) tests/fixtures/make.py target/debug/postrider

generate/screenshot: tools build ## Take the picture of the demo again: docs/images/demo.svg
	docs/images/screenshot.py docs/images/demo.svg target/debug/postrider demo

# PAGES=directory also gets a picture of every page: light, dark, and on a phone.
generate/pictures: tools build ## Take the pictures of the console again: docs/images/console*.png
	@deploy/tools.sh browser
	@tests/scripts/with-trial.sh .tools/browser/bin/python tests/browser/pictures.py $(PAGES)

##@ Longer tests

proof: $(call chosen,proof,cluster) ## Prove the guarantees; by default with the cluster tests at full size (needs root and an idle machine)

# The cluster tests that have a larger size (tests/src/fault.rs) or run only in `make proof`. `make check` runs all others in full.
# They are prerequisites, so that make fails if one of the files is renamed.
PROOF_FILES = $(patsubst %,tests/e2e/%.rs, \
  faults/a_full_queue_loses_nothing \
  faults/a_killed_ingest_accepts_nothing_twice \
  faults/a_killed_node_loses_nothing \
  faults/a_killed_queue_loses_nothing \
  faults/a_killed_worker_loses_no_job \
  faults/a_lost_reply_is_one_duplicate \
  faults/a_stopped_process_loses_nothing \
  faults/a_stopped_worker_sends_nothing_late \
  feedback/a_bad_list_is_paused \
  feedback/a_long_suppression_list_costs_no_more \
  feedback/a_volume_spike_is_noticed \
  incidents/rare_incidents_are_told \
  incidents/the_list_has_what_is_wrong \
  limits/a_backlog_leaves_as_soon_as_it_may \
  limits/a_busy_worker_keeps_sending \
  limits/a_campaign_delays_no_other_tenant \
  limits/a_provider_that_hangs_delays_no_other \
  limits/dead_mx_hosts_hold_no_provider \
  limits/learned_rates_hold_and_grow \
  limits/limits_hold_when_redis_fails \
  limits/other_mail_overtakes_a_queued_campaign \
  message_log/a_log_keeps_redis_small \
  message_log/the_log_equals_the_ledger \
  operate/top_answers_at_once \
  operate/waiting_mail_is_counted \
  send/a_reply_affects_only_its_message \
  send/outbound_smtp_smuggling_fails \
  smtp_in/a_slow_smtp_client_delays_no_other \
  smtp_in/inbound_smtp_smuggling_fails \
  smtp_in/password_guessing_delays_no_valid_login \
  sources/mail_leaves_from_its_pool \
  storage/a_backlog_costs_little \
  storage/shared_bodies_leave_the_store \
  submit/no_client_exhausts_memory \
  webhooks/no_webhook_is_lost \
  webhooks/problems_reach_a_person)
TESTS ?= $(patsubst %.rs,%::,$(notdir $(PROOF_FILES)))

# TESTS="a_killed_ a_full_" selects tests.
proof/cluster: tools $(PROOF_FILES) ## Run the cluster tests at full size (needs root and an idle machine)
	GOGC=400 POSTRIDER_PROOF=1 cargo test --locked --release --workspace --test e2e -- --include-ignored --nocapture --test-threads 1 $(TESTS)

# SEEDS=17..18 selects worlds.
proof/scheduler: tools ## Check the scheduler's promises in 2,000 simulated worlds
	SIMULATION_SEEDS=$(or $(SEEDS),0..2000) cargo test --locked --release --workspace --test simulation -- --nocapture in_any_world

# SABOTAGE="NoQuotas" selects guarantees.
proof/sabotage: tools ## Break each guarantee in turn, and check that a test fails
	@tests/scripts/sabotage.sh $(SABOTAGE)

proof/powercut: tools ## Cut the power of nats-servers while mail is accepted (needs root)
	cargo test --locked --release --workspace --test powercut -- --ignored --nocapture --test-threads 1

soak: $(call chosen,soak,campaign different faults) ## Send a large sender's day, with the defaults; by default all three parts (needs an idle machine)

# POSTRIDER_SOAK_MESSAGES changes the size. The nats-servers get GOMEMLIMIT as in the chart: 90 % of their memory limit.
SOAK = POSTRIDER_PROOF=1 cargo test --locked --release --workspace --test e2e -- --nocapture

soak/campaign: tools ## Send one newsletter to a million recipients, all due in the same second
	GOMEMLIMIT=858MiB $(SOAK) a_campaign_leaves_a_small_queue

soak/different: tools ## Send 100,000 different newsletters through a nats-server with 512 MB
	GOMEMLIMIT=439MiB $(SOAK) different_messages_need_little_memory

soak/faults: tools ## Send 500,000 messages through a cluster whose processes, network and disks fail
	$(SOAK) records_equal_the_ledger_under_fire

interop: $(call chosen,interop,none) ## Test against other programs

interop/peers: tools ## Deliver to Postfix, Exim, OpenSMTPD and aiosmtpd, and through proxies (needs root)
	@tests/scripts/peers.sh
	cargo test --locked --workspace --features tests/peers --test peers -- --nocapture --test-threads 1

interop/clients: tools ## Accept mail from swaks, Postfix, Nodemailer and Django (needs root, Node)
	@deploy/tools.sh clients
	cargo test --locked --workspace --features tests/clients --test clients -- --nocapture --test-threads 1
	cargo test --locked --workspace --features tests/clients --test e2e -- --include-ignored sloppy_mail_is_delivered::

# Runs a test of tests/server in its own network, mount and process namespaces.
SERVER_TEST = PYTHONDONTWRITEBYTECODE=1 unshare --net --mount --pid --fork --kill-child --mount-proc python3

interop/server: build ## Install, renew, upgrade, back up and restore under a real systemd, with Pebble and Postfix (needs root)
	@deploy/tools.sh machines
	BINARY=target/debug/postrider deploy/release.sh package
	$(SERVER_TEST) tests/server/systemd.py

interop/compose: tools build ## Send and get a bounce with the Compose file of `init`, in podman (needs root)
	@deploy/tools.sh machines
	@deploy/tools.sh podman
	@deploy/tools.sh docker-compose
	PROGRAM=$(CURDIR)/target/debug/postrider tests/scripts/image-test.sh
	$(SERVER_TEST) tests/server/compose.py

interop/webhooks: tools build ## Verify webhooks with the standard's Python and Node libraries, and with django-anymail (needs Node)
	@deploy/tools.sh webhooks
	tests/scripts/webhook-libraries.sh
	@deploy/tools.sh vendors
	@tests/scripts/with-trial.sh .tools/vendors/bin/python tests/scripts/webhook-formats.py

interop/vendors: tools build ## Send through the clients of Resend, Mailgun, SES and SendGrid for Python and Node (needs Node)
	@deploy/tools.sh vendors
	@tests/scripts/with-trial.sh .tools/vendors/bin/python tests/vendors/run.py
	@tests/scripts/with-trial.sh python3 tests/vendors/staging.py

interop/ghost: tools build ## Have a real Ghost send a newsletter to 1,000 members, and compare its counts (needs micromamba, g++)
	@deploy/tools.sh ghost
	@tests/scripts/with-trial.sh python3 tests/vendors/ghost.py

interop/grpc: tools build ## Run the README's calls; build the gRPC clients in four languages, and drop their packets (needs root, Go, Maven, micromamba)
	@deploy/tools.sh grpc
	@deploy/tools.sh grpcurl
	@tests/scripts/with-trial.sh tests/scripts/readme.sh
	tests/scripts/grpc-clients.py build
	$(SERVER_TEST) tests/scripts/grpc-clients.py run

interop/tracking: tools build ## Follow the tracked links of 210 odd mails in Chromium, and verify them with dkimpy
	@deploy/tools.sh browser
	@deploy/tools.sh dkimpy
	@tests/scripts/with-trial.sh .tools/browser/bin/python tests/scripts/tracking.py

interop/oidc: tools build ## Log in through npm's oidc-provider and by a mailed link, also with forged responses (needs Node)
	@deploy/tools.sh browser
	@deploy/tools.sh oidc
	@tests/scripts/oidc.sh

# EXAMPLES changes the number of generated requests, which is 25 for each route.
interop/openapi: tools build ## Validate the OpenAPI document, and fuzz the HTTP API with it
	@deploy/tools.sh schemathesis
	@tests/scripts/with-trial.sh tests/scripts/openapi.sh

interop/prometheus: tools ## Compare the dashboards with the ledger, and test the alerts, in a real Prometheus
	@deploy/tools.sh observe
	cargo test --locked --workspace --features tests/observe --test observe -- --nocapture

interop/collector: tools ## Send metrics and traces through a real OpenTelemetry Collector, by gRPC and HTTP (needs Go)
	@deploy/tools.sh observe
	@deploy/tools.sh collector
	cargo test --locked --workspace --features tests/observe --test observe -- --ignored --nocapture a_real_collector

interop/corpus: ## Measure the parsers on the real bounces and DMARC reports in POSTRIDER_CORPUS
	cargo test --locked --package reputation --test dmarc_parsing -- --ignored --nocapture
	cargo test --locked --package reports --test corpus -- --ignored --nocapture

browser-test: tools build ## Use the console in Chromium, also with hostile mail, and check its accessibility
	@deploy/tools.sh browser
	@tests/scripts/with-trial.sh .tools/browser/bin/python tests/browser/console.py
	@tests/scripts/with-trial.sh .tools/browser/bin/python tests/browser/people.py

sdk: tools build ## Install the SDKs, and send through a proxy that drops responses (needs Node, Go)
	sdk/generate.py --check
	@deploy/tools.sh webhooks
	@tests/scripts/with-trial.sh .tools/webhooks/bin/python sdk/test/run.py

# FUZZ_SECONDS changes the time, which is five minutes for each parser. FUZZ_TARGETS="links forms" selects parsers.
fuzz: ## Fuzz the parsers of untrusted input (needs a nightly compiler)
	@deploy/tools.sh fuzz
	@tests/scripts/fuzz.sh

chart: $(call chosen,chart,render) ## Test the Helm chart, compose.yaml and the image; by default render and validate the chart (needs Go)

# The programs that the chart's tests run.
CHART_TOOLS = POSTRIDER=$(CURDIR)/target/debug/postrider NATS_SERVER=$(CURDIR)/.tools/bin/nats-server
# Runs the chart's tests in their own network, mount and process namespaces.
CHART_TEST = $(CHART_TOOLS) CHART_RUN=yes unshare --net --mount --pid --fork --kill-child --mount-proc $(CURDIR)/target/chart.test -test.v
BUILD_CHART_TEST = cd helm/test && go test -c -o $(CURDIR)/target/chart.test .

chart/render: tools build ## Render the chart with common values, and validate it (needs Go)
	cd helm/test && $(CHART_TOOLS) go test -count=1 .

# MESSAGES=20000 sends more messages.
chart/run: tools build ## Run the pods as processes, and replace them under load (needs Go, root)
	$(BUILD_CHART_TEST)
	cd helm/test && $(CHART_TEST) -test.run TestRun

# STEP=faults runs one step: admission, quota, trial, upgrades, faults, page or scaling.
chart/cluster: tools build ## Install, upgrade and break it in a Kubernetes with three nodes (needs Go, root, micromamba, cgroups v1)
	$(BUILD_CHART_TEST)
	@deploy/tools.sh cluster
	cd helm/test && PATH=$(CURDIR)/.tools/kubernetes/bin:$(CURDIR)/.tools/containerd/usr/bin:$$PATH CHART_CLUSTER=$(CURDIR)/.tools $(CHART_TEST) -test.run 'TestCluster/$(STEP)'

chart/compose: ## Run `up` with the real Compose against a stand-in for Docker (needs Go)
	@deploy/tools.sh docker-compose
	cd helm/test && COMPOSE=$(CURDIR)/.tools/bin/docker-compose go test -count=1 -run TestComposeUp .

chart/image: tools build ## Build the image without a registry, and run compose.yaml (needs Go, root)
	$(BUILD_CHART_TEST)
	@deploy/tools.sh image
	image=$$(PROGRAM=$(CURDIR)/target/debug/postrider tests/scripts/image-test.sh) && cd helm/test && \
	  POSTRIDER_IMAGE=$$image $(CHART_TEST) -test.run TestRunCompose

##@ Measure speed

bench: $(call chosen,bench,throughput) ## Run a benchmark; by default compare the throughput with Postfix

BUILD_BENCH = cargo build --locked --profile production --package postrider --package tests --bin postrider --bin bench

# ARGS="--only real" selects a scenario.
bench/throughput: tools ## Compare the throughput with Postfix: target/bench/throughput.json
	@deploy/tools.sh bench
	$(BUILD_BENCH)
	target/production/bench $(ARGS)

bench/quick: tools ## Like `throughput`, with fewer and shorter runs
	@deploy/tools.sh bench
	$(BUILD_BENCH)
	target/production/bench --quick

bench/compare: tools ## Compare real mail with the binary BEFORE=path
	@deploy/tools.sh bench
	$(BUILD_BENCH)
	target/production/bench --only real --only newsletter --only campaign --alone --runs 2 --before "$(BEFORE)"

bench/limits: tools ## Send against hidden limits, in 7 minutes. ARGS="--row closing --time 90s" shortens it
	$(BUILD_BENCH)
	target/production/bench limits $(ARGS)

# ARGS="--events 500000 --keep /var/tmp/log" changes the size, and keeps the database.
bench/log: tools ## Time the message log with 5 million events, and measure what it costs
	@deploy/tools.sh bench
	$(BUILD_BENCH)
	target/production/bench --only log --runs 5
	target/production/bench log $(ARGS)

bench/smtp: ## Compare one connection with lettre and smtp-source: target/bench/smtp.json
	@deploy/tools.sh bench
	cargo bench --locked --quiet --package smtp --bench one_connection --no-run
	taskset --cpu-list 0 cargo bench --locked --quiet --package smtp --bench one_connection

bench/feedback: ## Measure how many bounces one core classifies in a second
	cargo bench --locked --quiet --package reports --bench feedback --no-run
	taskset --cpu-list 0 cargo bench --locked --quiet --package reports --bench feedback

tokio-console: ## Build for tokio-console: target/tokio-console/release/postrider
	@deploy/tools.sh tokio-console
	RUSTFLAGS="--cfg tokio_unstable" cargo build --locked --release --target-dir target/tokio-console --package postrider --features tokio-console
