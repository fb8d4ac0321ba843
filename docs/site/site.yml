# The settings of the manual's site, in MkDocs' format. build.py adds the navigation, and runs Zensical.
site_name: raftsched
docs_dir: pages
site_dir: site
use_directory_urls: false
extra_css: [site.css]

validation:
  not_found: warn
  anchors: warn

theme:
  font: false
  features: [navigation.tabs, navigation.sections, navigation.prune, navigation.top, search.highlight, content.code.copy]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

markdown_extensions:
  - tables
  - toc:
      permalink: true
      toc_depth: 3
  - pymdownx.superfences

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [source]
          options:
            extensions: [python_docstrings.py]
            docstring_style: null
            filters: ["!^_"]
            heading_level: 2
            line_length: 100
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_bases: true
            show_if_no_docstring: true
            show_labels: false
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
