package cluster_test

import (
	"testing"

	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
)

func TestMain(m *testing.M) {
	// The first handler logs. The second is a rate limit for the whole process, which mixes real and
	// simulated time, and so would put an informer to sleep for years.
	utilruntime.ErrorHandlers = utilruntime.ErrorHandlers[:1]
	m.Run()
}
