package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// revisionGap is more than the control plane writes while a test runs.
const revisionGap = 2000

// BackUp copies the data of etcd for Restore. It restarts the control plane. Afterwards the revision is far beyond that
// of the backup, as if much time had passed. It must not be called concurrently with other methods.
func (c *Cluster) BackUp(ctx context.Context) error {
	return c.restart(ctx, revisionGap, func(data, backup string) error { return os.CopyFS(backup, os.DirFS(data)) })
}

// Restore restarts the control plane with the data of BackUp. raise sets the revision above all that clients have seen,
// like "etcdutl snapshot restore --bump-revision --mark-compacted". It must not be called concurrently with other methods.
func (c *Cluster) Restore(ctx context.Context, raise bool) error {
	skip := 0
	if raise {
		skip = 2 * revisionGap
	}
	return c.restart(ctx, skip, func(data, backup string) error {
		return errors.Join(os.RemoveAll(data), os.Rename(backup, data))
	})
}

// restart calls meanwhile while no component runs, and skips revisions before the API server starts.
func (c *Cluster) restart(ctx context.Context, skip int, meanwhile func(data, backup string) error) error {
	var stopped []string
	for _, name := range []string{apiServerBinary, controllerManagerBinary, schedulerBinary} {
		if p := c.process(name); p != nil {
			p.Stop(0)
			stopped = append(stopped, name)
		}
	}
	c.process(etcdBinary).Stop(time.Minute)
	if err := meanwhile(filepath.Join(c.dir, "etcd"), filepath.Join(c.dir, "etcd-backup")); err != nil {
		return err
	}
	if err := c.startComponent(ctx, etcdBinary); err != nil {
		return err
	}
	if err := c.skipRevisions(ctx, skip); err != nil {
		return err
	}
	for _, name := range stopped {
		if err := c.startComponent(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// skipRevisions writes a key n times, and compacts the history.
func (c *Cluster) skipRevisions(ctx context.Context, n int) (err error) {
	if n == 0 {
		return nil
	}
	var revision string
	for range n {
		if revision, err = c.callEtcd(ctx, "put", `{"key": "skip"}`); err != nil {
			return err
		}
	}
	_, err = c.callEtcd(ctx, "compaction", fmt.Sprintf(`{"revision": %q}`, revision))
	return err
}

// callEtcd calls a method of etcd's JSON gateway and returns the revision.
func (c *Cluster) callEtcd(ctx context.Context, method, body string) (string, error) {
	url := fmt.Sprintf("http://127.0.0.1:%d/v3/kv/%s", c.ports.etcd, method)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s answers %s", url, response.Status)
	}
	var answer struct {
		Header struct {
			Revision string `json:"revision"`
		} `json:"header"`
	}
	err = json.NewDecoder(response.Body).Decode(&answer)
	return answer.Header.Revision, err
}
