# The documentation site: `make docs` builds it. Paths are relative to this file, and those in `nav` to docs/.
site_name: gslb
site_description: A global server load balancer that one team can run itself
docs_dir: ../docs
site_dir: ../build/site
use_directory_urls: false  # links also work without a web server
hooks: [mkdocs_hooks.py]

theme:
  name: material
  font: false  # the theme would load fonts from Google
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

plugins:
  - search

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true

validation:  # with --strict, each warning fails the build
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# The hooks publish files from outside docs/ under repository/.
not_in_nav: /repository/

nav:
  - Home: README.md
  - Tutorials:
      - HTTPS in two regions: tutorials/tutorial.md
      - Run the demo: tutorials/demo.md
      - Start with your load balancers: tutorials/start.md
  - How-to guides:
      - Set up:
          - Set up a cluster: howto/init.md
          - Deploy and upgrade: howto/deploy.md
          - Connect Kubernetes clusters: howto/kubernetes.md
          - Install with Helm: howto/helm.md
          - Run the Kubernetes watcher: howto/watcher.md
          - Apply a change: howto/apply.md
          - Migrate a domain: howto/migration.md
          - Come from nginx, HAProxy or Traefik: howto/coming-from.md
          - Run behind a load balancer: howto/behind-a-balancer.md
          - Secure the admin API: howto/admin.md
          - Follow a database primary: howto/leader.md
      - Operate:
          - Use the dashboard: howto/dashboard.md
          - Check the status: howto/status.md
          - Set overrides: howto/overrides.md
          - Send alerts: howto/alerts.md
          - Review the history: howto/history.md
          - Run failover drills: howto/drills.md
          - Back up and restore: howto/backup.md
      - Manage servers:
          - Add and remove servers: howto/registry.md
          - Discover servers: howto/discovery.md
          - Scale automatically: howto/scaling.md
      - Contribute: repository/CONTRIBUTING.md
      - Simulate a cluster: howto/simulation.md
  - Reference:
      - Configuration: reference/configuration.md
      - Admin API: reference/api.md
      - Metrics: reference/metrics.md
      - Logs: reference/logs.md
      - Problems: reference/problems.md
      - Changelog: repository/CHANGELOG.md
      - Edges:
          - DNS: reference/dns.md
          - DNS floods: reference/floods.md
          - Steering policies: reference/steering.md
          - Front door: reference/frontdoor.md
          - GeoIP database: repository/data/README.md
      - Regions:
          - HTTP proxy: reference/proxy.md
          - Routing: reference/routing.md
          - Load balancing algorithms: reference/algorithms.md
          - Sticky sessions: reference/sticky.md
          - Circuit breakers: reference/breaker.md
          - Limits: reference/limits.md
          - Listeners and TLS: reference/tls.md
          - Automatic certificates: reference/certificates.md
          - DNSSEC: reference/dnssec.md
          - HTTP/2 and gRPC: reference/http2.md
          - TCP: reference/tcp.md
  - Concepts:
      - Overview: concepts/overview.md
      - Glossary: concepts/glossary.md
      - Health checks: concepts/health.md
      - Draining and region failover: concepts/draining.md
      - Sessions: concepts/sessions.md
      - Shared state: concepts/state.md
      - The cluster layer: concepts/cluster.md
      - Failover times: concepts/failover-times.md
      - Performance: concepts/performance.md
      - Security: repository/SECURITY.md
      - Architecture: repository/gslb/ARCHITECTURE.md
