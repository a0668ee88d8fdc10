"""muster-backup: the process in a backup container. It runs the backup tools as the coordinators order (ADR 45)."""
