package readbatch

import (
	"bufio"
	"io"
)

// bufferBytes is the size of one read. A larger batch is read in several parts, without a pause.
const bufferBytes = 32 << 10

// inBatches returns a buffered reader. During a burst, it calls pause each time it has read all that source had.
func (b *Batcher) inBatches(source io.Reader, pause func()) io.Reader {
	return bufio.NewReaderSize(&pausingReader{source: source, batcher: b, pause: pause}, bufferBytes)
}

type pausingReader struct {
	source  io.Reader
	batcher *Batcher
	pause   func()
	drained bool // the last read did not fill its buffer
}

// Read implements io.Reader.
func (r *pausingReader) Read(p []byte) (int, error) {
	if r.drained && r.batcher.batching() {
		r.pause()
	}
	n, err := r.source.Read(p)
	r.drained = n < len(p)
	return n, err
}
