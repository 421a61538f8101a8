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
  - Path to production:
      - How gslb works: concepts/overview.md
      - HTTPS in two regions: tutorials/tutorial.md
      - A site's routes: howto/site-routes.md
      - Writing each setting once: howto/shared-settings.md
      - When users move: concepts/failover.md
      - Drain and override: howto/draining.md
      - Maintenance: howto/maintenance.md
      - Run drills: howto/drills.md
      - Alerts: howto/alerts.md
      - Install and upgrade: howto/deploy.md
      - Prepare for production: howto/production.md
  - How-to guides:
      - Operate:
          - Respond to an alert: howto/paged.md
          - Status and dashboard: howto/status.md
          - Tracing: howto/tracing.md
          - Availability reports: howto/report.md
          - Apply a change: howto/apply.md
          - Manage servers: howto/servers.md
          - Deploy your application: howto/rolling-deployment.md
          - A blue/green release: howto/blue-green.md
          - Run several nodes in a region: howto/several-nodes.md
          - Back up and restore: howto/backup.md
      - Set up:
          - Run the demo: tutorials/demo.md
          - Start with your load balancers: tutorials/start.md
          - By hand or with Ansible: howto/by-hand.md
          - Hosts and secrets: howto/init.md
          - Passwords: howto/passwords.md
          - Single sign-on: howto/single-sign-on.md
          - Sessions and logins: howto/sessions.md
          - Applications with tenants: howto/tenants.md
          - Overload: howto/overload.md
          - Fast failover for browsers: howto/browsers.md
          - gRPC and real-time applications: howto/grpc.md
          - Admin access: howto/admin.md
          - Kubernetes: howto/kubernetes.md
          - A company network: howto/company-network.md
          - Migrate a domain: howto/migration.md
          - Come from nginx, HAProxy or Traefik: howto/coming-from.md
          - Take port 443 from nginx: howto/replacing-nginx.md
          - Downloads from mirrors: howto/mirrors.md
          - Recipes for the proxy: howto/recipes.md
          - Run behind a load balancer: howto/behind-a-balancer.md
          - One primary database: howto/leader.md
          - Plug-ins: howto/plugins.md
      - Contribute: repository/CONTRIBUTING.md
  - Reference:
      - Features: reference/features.md
      - Commands: reference/commands.md
      - Configuration: reference/configuration.md
      - Problems: reference/problems.md
      - Admin API: reference/api.md
      - Metrics: reference/metrics.md
      - Logs: reference/logs.md
      - Changelog: repository/CHANGELOG.md
      - Operations:
          - Requests during a drain: reference/drains.md
          - Faults and findings of drills: reference/drill-results.md
          - Notifications: reference/notifications.md
      - Health:
          - Health checks: reference/health.md
          - Server states and circuit breakers: reference/server-states.md
          - Region states: reference/region-states.md
          - Failback: reference/failback.md
          - Witnesses: reference/witnesses.md
      - Edges:
          - Steering policies: reference/steering.md
          - DNS: reference/dns.md
          - DNSSEC: reference/dnssec.md
          - Front door: reference/frontdoor.md
          - GeoIP database: repository/data/README.md
      - Regions:
          - HTTP and gRPC: reference/proxy.md
          - Routing: reference/routing.md
          - Guards: reference/guards.md
          - Algorithms: reference/algorithms.md
          - Limits: reference/limits.md
          - TLS and certificates: reference/tls.md
          - TCP: reference/tcp.md
          - Pausing a service: reference/pause.md
  - Concepts:
      - What happens when: concepts/situations.md
      - Passive health checks and spillover: concepts/outcomes.md
      - Shared state: concepts/state.md
      - Performance: concepts/performance.md
      - Measurements: concepts/measurements.md
      - Security: repository/SECURITY.md
      - Architecture: repository/gslb/ARCHITECTURE.md
      - Rules: repository/gslb/RULES.md
      - Glossary: concepts/glossary.md
