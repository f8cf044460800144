// Package readbatch reads from the API server in batches while many objects change at the same time.
//
// The API server sends each watch event and each response separately. Waking the process for one of them takes more CPU
// time than processing it. So during a burst of changes, connections and watches pause between their reads, and buffers
// hold what arrives meanwhile. That delays a response by at most 50 ms, and a watch event by at most 100 ms. Outside of
// a burst nothing is delayed. Waiting time is worth more than that CPU time, so the writes for new volumes suspend the
// pauses. So does a large transfer, such as a list.
//
// client-go has nothing like it. The package is worth its code while it saves a fifth of a volume's CPU time.
// To measure that, build a binary in which Batcher.Observe returns at once, and compare the CPU time of a create and of
// a delete in "make bench AGAINST=<that binary> LOAD='-claims=1000 -nodes= -foreign='".
package readbatch
