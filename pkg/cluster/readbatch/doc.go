// Package readbatch reads from the API server in batches while many objects change at once.
//
// The API server sends each watch event and each response separately, and waking the process for
// one of them takes more CPU time than processing it. So during a burst of changes, connections and
// watches pause between their reads, and buffers hold what arrives in the meantime. That delays a
// response by at most 50 ms, and a watch event by at most 100 ms. Outside a burst, nothing is
// delayed. The time that a user waits matters more than that CPU time, so the writes for new
// volumes suspend the pauses. So does a large transfer, such as a list.
//
// client-go has no equivalent. The package is worth keeping as long as it saves a fifth of the CPU
// time per volume. To measure that, build a binary in which Batcher.Observe returns immediately,
// and compare the CPU time for creating and deleting a volume in the output of:
//
//	make bench AGAINST=<that binary> LOAD='-claims=1000 -nodes= -foreign='
package readbatch
