package sweep

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc/test/bufconn"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// pluginPod stands for the workstation on which the command runs.
const pluginPod = "undelete"

// undelete is the command as a step of a story, where its requests are points.
func undelete(flags ...string) step {
	return always(func(w *world) { w.runUndelete(flags, false) })
}

// undeleteMeanwhile is the command as an action. It applies once the PV's claim has been deleted.
func undeleteMeanwhile(w *world) bool {
	v := pvs.get(w, w.mainPV)
	if v == nil {
		return false
	}
	if claim := w.claimOf(v); claim != nil && claim.DeletionTimestamp == nil {
		return false
	}
	w.runUndelete(nil, true)
	return true
}

func (w *world) runUndelete(flags []string, silent bool) {
	socket := bufconn.Listen(1)
	_ = socket.Close() // A workstation has no driver.
	ctx, p := w.newProcess(pluginPod, socket)
	defer p.kill()
	p.silent = silent
	deletions := w.deletions

	var output strings.Builder
	var err error
	w.unlocked(func() { err = answerUndelete(ctx, flags, &output) })
	w.logf("undelete returns %v:\n%s", err, &output)

	// The printed manifest is the way back if the command dies while it recreates a PV.
	if strings.Contains(output.String(), "volumeHandle") {
		w.reports += output.String()
	}
	if err == nil && w.deletions == deletions {
		w.noteRescue(output.String())
	}
}

func answerUndelete(ctx context.Context, flags []string, output io.Writer) error {
	commands := plugin.Commands(options.New(options.Environment{}))
	command := commands[slices.IndexFunc(commands, func(c query.Command) bool { return c.Shared().Name == "undelete" })]
	base := command.Shared()
	base.Args = []string{mainPVC}
	base.Stderr = output
	utilruntime.Must(base.Own.Parse(append([]string{"--namespace", namespace, "--wait=30s"}, flags...)))
	var findings options.Findings
	command.ValidateArgs(&findings)
	utilruntime.Must(errors.Join(findings.Errs...))

	ctx, cancel := context.WithTimeout(ctx, base.Wait)
	defer cancel()
	answer, err := command.Answer(ctx)
	if answer != nil {
		err = errors.Join(err, base.Print(output, answer))
	}
	return err
}
