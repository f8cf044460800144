package loop

// stackReserve makes the stack 32 KiB, the next power of two. A request to the API server from deep inside a controller
// needs more than 16.
const stackReserve = 16 << 10

// growStack enlarges the stack of a new goroutine in one step. Otherwise the runtime doubles it several times, and each
// time adjusts every frame on it; here there are hardly any. BenchmarkGrowStack compares the two.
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
