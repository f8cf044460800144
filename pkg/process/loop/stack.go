package loop

// stackReserve is large enough to make the runtime grow the stack to 32 KiB, the next power of two.
// A request to the API server from deep inside a controller needs more than 16 KiB.
const stackReserve = 16 << 10

// growStack enlarges the stack of a new goroutine in one step, while it has hardly any frames.
// Otherwise, the runtime would double the stack several times, and adjust every frame on it each
// time. BenchmarkGrowStack compares the two.
//
//go:noinline
func growStack() {
	var reserve [stackReserve]byte
	use(&reserve)
}

// use keeps the compiler from removing the reserve.
//
//go:noinline
func use(*[stackReserve]byte) {}
