package cluster

import (
	"io"
	"net"
	"testing"
	"time"
)

func TestEtcdProxyDelaysAndCountsAnswers(t *testing.T) {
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
	p, err := startEtcdProxy(echo.Addr().(*net.TCPAddr).Port)
	if err != nil {
		t.Fatal(err)
	}
	defer p.stop()
	client, err := net.Dial("tcp", p.listener.Addr().String())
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
	if took := time.Since(begin); string(answer) != "first" || took < delay || p.Sent() != 5 {
		t.Errorf("got %q after %s, counted %d bytes; want the echo after %s, and 5", answer, took, p.Sent(), delay)
	}
}
