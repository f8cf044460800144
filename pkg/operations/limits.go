package operations

import "time"

const (
	// maxOperations limits the operations in flight. One namespace may have half of them.
	maxOperations = 2000
	// maxRequests limits the concurrent requests.
	maxRequests = 8
	// leaseDuration is leaseDurationSeconds of the Leases.
	leaseDuration = time.Minute
	// recheckInterval is how often missing rights are checked again.
	recheckInterval = time.Minute
)
