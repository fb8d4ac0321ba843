"""Describes the node settings that have no option, and so can be set only in the file or by a variable.

node_settings.py combines these texts with the options' help into the reference of all node settings.
"""

from typing import NamedTuple


class SettingHelp(NamedTuple):
    text: str
    # The default as a TOML value; empty if the setting has none. A test compares it with the real default.
    default: str = ""


# By the setting's key, with its table before a dot.
SETTINGS_WITHOUT_OPTION = {
    "started_after": SettingHelp(
        "How long a handler runs before its worker reports that it has started. The execution is LEASED until then, "
        "and RUNNING after.",
        '"500ms"',
    ),
    "drain_grace": SettingHelp(
        "How long a stopping node waits for its workers to disconnect, and then again for calls in flight.", '"10s"'
    ),
    "log_keep_entries": SettingHelp(
        "How many Raft log entries are kept for followers that lag; at least 16. Fewer are kept if they would exceed "
        "256 MiB. A follower that needs older entries gets a snapshot. Without this setting, the log keeps 10,000 "
        "entries, and all of the last 15 minutes if the disk has room, but none for more than 24 hours."
    ),
    "disk_reserve": SettingHelp(
        'Disk space that the node tries to keep free, such as "4GiB". New work is refused unless a majority of the '
        "nodes have their reserve free. Without this setting, it is 5 % of the disk, but between 256 MiB and 2 GiB."
    ),
    "verify_every": SettingHelp('How often all nodes check their data for corruption; "0s" means never.', '"7d"'),
    "routes": SettingHelp(
        "Addresses for this node's Raft connections, by node id. Normally it connects to a node's host in `peers`, at "
        'the port there plus 10,000. With 2 = "127.0.0.1:9102", it reaches node 2 through that forwarded port instead.'
    ),
    "upgrade.alarm_after": SettingHelp(
        "How long an outdated or disconnected member may block an upgrade before the alarm NODE_BEHIND is raised.",
        '"1h"',
    ),
    "alerts.allow_emails": SettingHelp('Addresses to which alerts may be sent; "@example.com" allows a whole domain.'),
    "alerts.authority": SettingHelp("PEM file with CAs to trust for alert delivery, in addition to the system's."),
    "alerts.proxy": SettingHelp(
        'URL of an HTTP proxy for webhooks, or "none". Without this setting, HTTP_PROXY and HTTPS_PROXY apply.'
    ),
    "alerts.queue_stalled_after": SettingHelp(
        'How long an execution may wait for a worker before the alarm QUEUE_STALLED is raised; "0s" turns it off.',
        '"5m"',
    ),
    "alerts.certificate_notice": SettingHelp("How long before a certificate expires its alarm is raised.", '"30d"'),
    "alerts.smtp.server": SettingHelp("HOST:PORT of the mail server."),
    "alerts.smtp.sender": SettingHelp("Sender address of alert e-mails."),
    "alerts.smtp.security": SettingHelp('Encryption of the connection: "starttls", "tls" or "none".', '"starttls"'),
    "alerts.smtp.user": SettingHelp("User name for the mail server."),
    "alerts.smtp.password_file": SettingHelp("File with the password for the mail server."),
    "retention.max_age": SettingHelp(
        'How long finished executions are kept, for jobs without their own retention; "0s" means forever.', '"30d"'
    ),
    "retention.max_executions": SettingHelp(
        "How many finished executions each job without its own retention keeps; 0 means no limit.", "0"
    ),
    "retention.max_size": SettingHelp(
        'The size of the state above which the oldest successes are removed early: "20GiB", or "50%" of the median '
        'disk; "0%" means no budget. Without this setting, the budget that the cluster was created with applies.'
    ),
    "retention.initial_max_size": SettingHelp(
        "The size budget that a new cluster stores at its first start. It has no effect on an existing cluster."
    ),
    "retention.min_age": SettingHelp(
        "How long the size budget spares a success, so that its caller can fetch the result.", '"1m"'
    ),
    "retention.request_ids": SettingHelp('How long request ids are remembered; "0s" means forever.', '"7d"'),
    "retention.dead_letter_quota": SettingHelp(
        "Number of dead letters above which an alarm is raised; 0 turns the alarm off. The quota removes nothing.",
        "100000",
    ),
    "retention.dead_letter_max_age": SettingHelp(
        'How long after its failure a dead letter is discarded; "0s" means never.', '"0s"'
    ),
    "retention.audit_age": SettingHelp('How long audit records are kept; "0s" means forever.', '"365d"'),
    "retention.event_age": SettingHelp(
        'How long the change feed and the resolved alerts are kept, at least "1h"; "0s" limits only their sizes.',
        '"0s"',
    ),
    "retention.audit_records": SettingHelp(
        "How many audit records are kept; 0 means no limit. Records of the creation of one-off jobs are counted "
        "separately, with the same limit, so that they cannot push out the other records.",
        "1000000",
    ),
}
