package cluster

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestRelayDelaysAnswers(t *testing.T) {
	t.Parallel()
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer echo.Close()
	go func() {
		if c, err := echo.Accept(); err == nil {
			_, _ = io.Copy(c, c)
			_ = c.Close()
		}
	}()
	p, err := newRelay(echo.Addr().(*net.TCPAddr).Port)
	if err = errors.Join(err, p.Open()); err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	client, err := net.Dial("tcp", p.address)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	const delay = 200 * time.Millisecond
	p.SetDelay(delay)
	begin := time.Now()
	if _, err := io.WriteString(client, "first"); err != nil {
		t.Fatal(err)
	}
	answer := make([]byte, len("first"))
	if _, err := io.ReadFull(client, answer); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begin); string(answer) != "first" || took < delay {
		t.Errorf("got %q after %s, want the echo after %s", answer, took, delay)
	}
}

func TestDelayKeepsOrderAndDoesNotAddUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const want = "in this order"
		server, client := net.Pipe()
		began := time.Now()
		distant := &delayedConn{Conn: server, delay: new(atomic.Int64)}
		distant.delay.Store(int64(time.Second))
		for _, b := range []byte(want) {
			if _, err := distant.Write([]byte{b}); err != nil {
				t.Fatal(err)
			}
		}
		got := make([]byte, len(want))
		if _, err := io.ReadFull(client, got); err != nil || string(got) != want || time.Since(began) != time.Second {
			t.Errorf("read %q after %s, %v; want %q after 1s", got, time.Since(began), err, want)
		}
	})
}
