package e2e

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// onTerminal returns the exit code of a command, and what it prints to a terminal with that many columns.
func (s *environment) onTerminal(columns uint16, args ...string) (code int, output string) {
	t := s.t
	t.Helper()
	screen := must[*os.File](t)(os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0))
	defer screen.Close()
	fd := int(screen.Fd())
	for _, err := range []error{unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0), unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: columns})} {
		if err != nil {
			t.Fatal(err)
		}
	}
	number := must[int](t)(unix.IoctlGetInt(fd, unix.TIOCGPTN))
	stdout := must[*os.File](t)(os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0))
	process := exec.CommandContext(t.Context(), sidecar.Binary(t), append(args, "--wait=2m")...)
	process.Stdout, process.Env = stdout, append(process.Environ(), "KUBECONFIG="+s.Cluster.Kubeconfig())
	err := process.Start()
	if _ = stdout.Close(); err != nil {
		t.Fatal(err)
	}
	printed, _ := io.ReadAll(screen) // It ends with an error when the process has closed the terminal.
	_ = process.Wait()               // The exit code says as much as the error.
	return process.ProcessState.ExitCode(), strings.ReplaceAll(string(printed), "\r", "")
}

func TestCommandsFitTheTerminal(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "every command in a real terminal")
	s := withDriver(t, memdriver.Config{})
	pod := (&installed{&onCall{environment: s}}).addWorkload("controller", ourImage, func(*corev1.PodSpec) {})
	s.startLeader(pod.Name, "--delete-delay=1h")
	class := s.Class(t, fixture.Class("c"))
	s.Claim(t, fixture.Claim("data").Class(class))
	_, pv := s.Bound(t, "data")
	s.DeleteClaim(t, "data")
	await.Eventually(t, "the volume is released", func(ctx context.Context) (bool, error) {
		live, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, pv.Name, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.VolumeReleased, err
	})
	undoable := s.releaseNew("undoable", class)
	// The advice for a claim that asks for a released volume ends with a long command.
	s.Claim(t, fixture.Claim("data").Class(class).Volume(pv.Name))
	s.Driver.Add(memdriver.Hang("CreateVolume", 0))
	s.waitForCreate(volumeNameOf(s.Claim(t, fixture.Claim("slow").Class(class))))
	s.agreeOn(s.Namespace+"/data", "NotBound", true)

	const columns = 80
	only := "--driver=" + s.Driver.Name()
	// status exits with 1 because the claim that asks for the released volume is stuck.
	for line, wantCode := range map[string]int{
		"status -n " + s.Namespace:                               1,
		"status -n " + s.Namespace + " -o wide":                  1,
		"explain pv/" + pv.Name:                                  0,
		"explain -A " + only:                                     0,
		"operations " + only:                                     0,
		"check -n " + s.Namespace + " deploy/controller " + only: 0,
		"audit --csi-address=" + s.Driver.Socket():               0,
		"deleted -n " + s.Namespace:                              0,
		"undelete pv/" + undoable.Name + " --dry-run":            0,
		"undelete unknown -n " + s.Namespace:                     1,
	} {
		code, output := s.onTerminal(columns, strings.Fields(line)...)
		t.Logf("$ %s\n%s", line, output)
		expect(t, code == wantCode, fmt.Sprintf("exit code %d of %s", wantCode, line), code)
		commands := 0
		for text := range strings.Lines(output) {
			text = strings.TrimRight(text, "\n")
			if strings.Contains(text, "patch") || strings.Contains(text, "/claimRef") {
				commands++
				expect(t, strings.Contains(text, "kubectl patch pv "+pv.Name) && strings.Contains(text, `]"`), "a whole command", text)
			}
			isCommand := strings.Contains(text, "kubectl ") || strings.Contains(text, "csi-provisioner ")
			expect(t, len(text) <= columns || isCommand, fmt.Sprint("at most ", columns, " columns"), text)
		}
		mustAdvise := strings.HasSuffix(line, " wide")
		expect(t, output != "" && (commands > 0 || !mustAdvise), fmt.Sprint("an answer of ", line), output)
	}
}
