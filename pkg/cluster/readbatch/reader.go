package readbatch

import (
	"bufio"
	"io"
	"time"
)

// bufferBytes is the size of one read. A batch, which is the data that is read between two pauses,
// can be larger, and is then read in several parts.
const bufferBytes = 32 << 10

// During a pause, the API server can send only as much as the socket or the HTTP/2 stream can
// buffer. A large batch therefore turns the pauses off. A batch counts as large well before it would
// fill that buffer, so that pauses never limit the throughput.
const (
	// A socket starts with a receive window of 64 KiB, and the kernel doesn't always enlarge it.
	largeConnectionBatch = 48 << 10
	// HTTP/2 buffers 4 MiB for each stream.
	largeWatchBatch = 256 << 10
)

// transferGap is how long pauses stay off after a large batch. A list that is still arriving
// completes the next large batch within that time.
const transferGap = 2 * maxPause

// inBatches returns a buffered reader. During a burst of watch events, the reader calls pause each
// time it has read all available data from source. After a batch of largeBatch bytes, it doesn't
// pause for the time of transferGap.
func (b *Batcher) inBatches(source io.Reader, largeBatch int, pause func()) io.Reader {
	return bufio.NewReaderSize(
		&pausingReader{source: source, batcher: b, largeBatch: largeBatch, pause: pause}, bufferBytes)
}

// pausingReader pauses before a read, so that data can accumulate in its source.
type pausingReader struct {
	source     io.Reader
	batcher    *Batcher
	largeBatch int
	pause      func()

	// drained reports that the last read didn't fill its buffer, so the source had no more data.
	drained bool
	// batchBytes counts the bytes since the last pause or the last large batch.
	batchBytes int
	// lastLargeBatchAt is when the last large batch was complete.
	lastLargeBatchAt time.Time
}

// Read implements io.Reader.
func (r *pausingReader) Read(p []byte) (int, error) {
	inLargeTransfer := time.Since(r.lastLargeBatchAt) < transferGap
	if r.drained && !inLargeTransfer && r.batcher.shouldPause() {
		r.pause()
		r.batchBytes = 0
	}

	n, err := r.source.Read(p)
	r.drained = n < len(p)
	r.batchBytes += n
	if r.batchBytes >= r.largeBatch {
		r.batchBytes = 0
		r.lastLargeBatchAt = time.Now()
	}
	return n, err
}
