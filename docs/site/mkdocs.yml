# The manual as a site: `make docs` and `make docs-serve`. hooks.py chooses the files, and takes the navigation from docs/README.md.
site_name: Quorate
site_description: A Raft-replicated, strongly consistent authorization server
site_url: !ENV [SITE_URL, ""]
repo_url: !ENV [REPOSITORY_URL, ""]
docs_dir: ..
site_dir: ../../target/site
hooks: [hooks.py]
extra_css: [docs/site/site.css]

theme:
  name: material
  font: false # system fonts, so that reading needs no network
  icon: { logo: material/shield-key }
  features: [content.code.copy, navigation.footer, navigation.top, search.highlight, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: material/weather-night, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: material/weather-sunny, name: Switch to light mode }

extra:
  generator: false
  polyfills: [assets/iframe-worker.js]

plugins:
  - search: { separator: '[\s\-,:!=\[\]()"`/]+|\.(?!\d)' }
  - offline # the site, with its search, also works from a directory

markdown_extensions:
  - sane_lists
  - tables
  - pymdownx.escapeall
  - pymdownx.highlight
  - pymdownx.tasklist: { custom_checkbox: true }
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format "" }
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the same anchors as on GitHub

validation:
  links: { absolute_links: warn, anchors: warn, unrecognized_links: warn }
