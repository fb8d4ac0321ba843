"""The API side of the audit trail: describes each command before it is submitted, and lists the stored records."""
