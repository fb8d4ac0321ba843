"""Helpers that the SDK and every layer may import. They import nothing else of this package.

* The operating system: `system`, `process_one`. Optional dependencies: `installation`, `private_apis`.
* Log lines: `logs`. Secrets: `masking`, `secret_forms`, `access_tokens`.
* Whether a schedule ticks often, which shortens its default retries: `tick_gaps`.
"""
