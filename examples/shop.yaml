# yaml-language-server: $schema=../docs/apply.schema.json
# The same application as shop.toml.
application: shop

calendars:
  holidays:
    dates: [2030-12-25, 2030-12-26]

limits:
  queue:
    mail: {rate_per_s: 2.5}

jobs:
  invoices:
    handler: billing.send_invoices
    cron: "0 8 1 * *"
    time_zone: Europe/Berlin
    calendars: ["holidays:next-open-day"]
    queue: mail
    payload: {country: no, copies: 2}
    retry: {max_attempts: 5, initial_backoff: 1m}
  expire-carts:
    handler: carts.expire
    every: 15m

workflows:
  etl:
    nodes:
      extract: {handler: etl.extract, cron: "0 2 * * *"}
      load: {handler: etl.load, depends_on: [extract], run_timeout: 30m}
      notify: {handler: etl.notify, depends_on: [extract, load], rule: all_done}
