//go:build !linux

package raftsched

import "time"

var processStart = time.Now()

// uptime is the monotonic clock for session deadlines. On these systems it may stop while the machine is suspended.
func uptime() time.Duration { return time.Since(processStart) }
