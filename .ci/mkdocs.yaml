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
      - HTTPS in two regions: tutorial.md
      - Run the demo: demo.md
      - Start with your load balancers: start.md
  - How-to guides:
      - Set up:
          - Set up a cluster: init.md
          - Deploy and upgrade: deploy.md
          - Connect Kubernetes clusters: kubernetes.md
          - Install with Helm: helm.md
          - Run the Kubernetes watcher: watcher.md
          - Apply a change: apply.md
          - Migrate a domain: migration.md
          - Come from nginx, HAProxy or Traefik: coming-from.md
          - Run behind a load balancer: behind-a-balancer.md
          - Secure the admin API: admin.md
          - Follow a database primary: leader.md
      - Operate:
          - Use the dashboard: dashboard.md
          - Check the status: status.md
          - Set overrides: overrides.md
          - Send alerts: alerts.md
          - Review the history: history.md
          - Run failover drills: drills.md
      - Manage servers:
          - Add and remove servers: registry.md
          - Discover servers: discovery.md
          - Scale automatically: scaling.md
      - Contribute: repository/CONTRIBUTING.md
      - Simulate a cluster: simulation.md
  - Reference:
      - Configuration: configuration.md
      - Admin API: api.md
      - Metrics: metrics.md
      - Logs: logs.md
      - Problems: problems.md
      - Changelog: repository/CHANGELOG.md
      - Edges:
          - DNS: dns.md
          - DNS floods: floods.md
          - Steering policies: steering.md
          - Front door: frontdoor.md
          - GeoIP database: repository/data/README.md
      - Regions:
          - HTTP proxy: proxy.md
          - Routing: routing.md
          - Load balancing algorithms: algorithms.md
          - Sticky sessions: sticky.md
          - Circuit breakers: breaker.md
          - Limits: limits.md
          - Listeners and TLS: tls.md
          - Automatic certificates: certificates.md
          - DNSSEC: dnssec.md
          - HTTP/2 and gRPC: http2.md
          - TCP: tcp.md
  - Concepts:
      - Overview: overview.md
      - Glossary: glossary.md
      - Health checks: health.md
      - Draining and region failover: draining.md
      - Sessions: sessions.md
      - Shared state: state.md
      - Failover times: failover-times.md
      - Performance: performance.md
      - Security: repository/SECURITY.md
      - Architecture: repository/gslb/ARCHITECTURE.md
