// Command memdriver runs the in-memory CSI driver until it gets SIGTERM or SIGINT. It prints one line for each call,
// and can write all calls to a file as JSON lines.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil {
		if errors.Is(err, pflag.ErrHelp) {
			return
		}
		fmt.Fprintln(os.Stderr, "memdriver:", err)
		os.Exit(1) //nolint:gocritic // nothing is left to stop
	}
}

type options struct {
	socket, name, nodeID, record string
	capabilities                 []string
	topology                     map[string]string
	segments                     []string
	capacity, maxVolume          string
	dir, registration            string
	delay, notReadyFor           time.Duration
	fail                         []string
	quiet                        bool
	habits                       memdriver.Habits
}

func (o *options) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.socket, "socket", "/run/csi/socket", "path of the unix socket to serve")
	flags.StringVar(&o.name, "name", memdriver.DefaultName, "plugin name")
	flags.StringVar(&o.dir, "dir", "", "folder of what the volumes hold, for pods to mount; needs root; default: they hold nothing")
	flags.StringVar(&o.registration, "registration", "", "kubelet's folder plugins_registry; default: no kubelet is told")
	flags.StringVar(&o.nodeID, "node-id", "node-1", "answer of NodeGetInfo")
	flags.StringSliceVar(&o.capabilities, "capabilities", nil, "controller capabilities by their CSI names; default all but PUBLISH_UNPUBLISH_VOLUME")
	flags.StringToStringVar(&o.topology, "topology", nil, "segment of this node, key=value,…; turns topology on")
	flags.StringArrayVar(&o.segments, "segment", nil, "a place where volumes may live, key=value,…; may be repeated; default anywhere")
	flags.StringVar(&o.capacity, "capacity", "1Pi", "capacity in each segment")
	flags.StringVar(&o.maxVolume, "max-volume", "0", "bound of one volume; 0 for none")
	flags.DurationVar(&o.delay, "delay", 0, "how long CreateVolume and DeleteVolume take")
	flags.DurationVar(&o.notReadyFor, "not-ready-for", 0, "how long Probe answers that the driver is not ready")
	flags.StringArrayVar(&o.fail, "fail", nil, "METHOD=CODE[:TIMES]: answer CODE to the first TIMES calls (default all); may be repeated")
	flags.StringVar(&o.record, "record", "", "file for the record of all calls, one JSON object a line")
	flags.BoolVar(&o.quiet, "quiet", false, "print no line per call")
	addHabitFlags(flags, &o.habits)
}

func addHabitFlags(flags *pflag.FlagSet, h *memdriver.Habits) {
	flags.BoolVar(&h.MessageBeforeError, "message-before-error", false, "send a response message before each error status")
	flags.StringToStringVar(&h.WrongParameters, "wrong-parameters", nil, "key=value,… that CreateVolume answers with InvalidArgument")
	flags.BoolVar(&h.AbortedByDefault, "aborted-by-default", false, "answer wrong parameters and --sold-out with Aborted")
	flags.BoolVar(&h.UnavailableByDefault, "unavailable-by-default", false, "answer wrong parameters with Unavailable")
	flags.BoolVar(&h.AlternateAlreadyExists, "alternate-already-exists", false, "answer them with AlreadyExists every second time")
	flags.StringToStringVar(&h.UnreachableParameters, "unreachable-parameters", nil, "key=value,… with which CreateVolume times out")
	flags.StringToStringVar(&h.SoldOut, "sold-out", nil, "segment in which CreateVolume answers Unavailable")
	flags.StringToStringVar(&h.Full, "full", nil, "segment in which CreateVolume times out, and then answers ResourceExhausted")
	flags.DurationVar(&h.Throttle, "throttle", 0, "answer Aborted to a CreateVolume that follows another within this time")
	flags.StringVar(&h.RequiredSecret, "required-secret", "", "key that the secrets of CreateVolume and DeleteVolume must have")
	flags.StringVar(&h.SkipDeleteWithoutSecret, "skip-delete-without-secret", "", "key without which DeleteVolume answers OK and deletes nothing")
	flags.DurationVar(&h.DeletingTime, "deleting-time", 0, "how long DeleteVolume takes; it goes on after the call is cut off, and holds no other volume back")
	flags.DurationVar(&h.LookUpThenCreate, "look-up-then-create", 0, "how long a new volume is not found by its name")
	flags.DurationVar(&h.MakingTime, "making-time", 0, "how long the backend works on a volume, also after the call is cut off")
	flags.BoolVar(&h.LockWhileMaking, "lock-while-making", false, "answer Aborted to further calls in that time")
	flags.BoolVar(&h.SameSegmentOnly, "same-segment-only", false, "answer AlreadyExists if a name is repeated with another preferred segment")
	flags.BoolVar(&h.NameOnly, "name-only", false, "return the volume of a name whatever else the request says")
	flags.IntVar(&h.NameLength, "name-length", 0, "how many characters of a name count; 0 for all")
	flags.BoolVar(&h.NamesPerSegment, "names-per-segment", false, "make a second volume if a name is repeated with another preferred segment")
	flags.BoolVar(&h.CopyBesideSource, "copy-beside-source", false, "put a clone or restored snapshot into the segment of its source")
	flags.BoolVar(&h.SourceFirst, "source-first", false, "answer NotFound if the source is gone, even if the copy exists")
	flags.BoolVar(&h.SourceOnlyWhenNew, "source-only-when-new", false, "omit the content source from the answer if the volume existed already")
	flags.BoolVar(&h.CopyAtEachCall, "copy-at-each-call", false, "copy the source over the volume's files at each CreateVolume; needs --dir")
	flags.StringVar(&h.DirectoryParameter, "directory-parameter", "", "parameter that names the directory of a volume, such as ${pvc.metadata.name}; volumes can share one")
	flags.BoolVar(&h.DirectoryAttributes, "directory-attributes", false, "return the parameters as attributes, with the directory filled in")
	flags.BoolVar(&h.HandleNamesAccount, "handle-names-account", false, "make such directories shares of an account, with IDs like group#account#share##name#namespace")
	flags.BoolVar(&h.HandleIsDirectory, "handle-is-directory", false, "use the directory of such a volume as its ID")
	flags.BoolVar(&h.NestedDirectories, "nested-directories", false, "make such directories paths in one export, so that DeleteVolume also erases those below its own")
	flags.BoolVar(&h.HandleHidesDirectory, "handle-hides-directory", false, "make such volumes access points, with IDs that tell neither directory nor name")
	flags.BoolVar(&h.DeleteKeepsDirectory, "delete-keeps-directory", false, "let DeleteVolume remove only its own volume, and no file")
	flags.BoolVar(&h.SecondDeleteFails, "second-delete-fails", false, "fail DeleteVolume if the directory is gone")
	flags.BoolVar(&h.ArchiveOnDelete, "archive-on-delete", false, "keep a deleted directory until its next DeleteVolume; needs --dir")
	flags.StringVar(&h.ArchiveParameter, "archive-parameter", "", "parameter whose value archive does that for a volume")
	flags.StringVar(&h.ParentParameter, "parent-parameter", "", "parameter that names a pool or parent directory, with which IDs begin; volumes share nothing")
	flags.StringToStringVar(&h.CommonAttributes, "common-attributes", nil, "key=value,… that all volumes have as attributes")
	flags.BoolVar(&h.AlwaysTopology, "always-topology", false, "announce topology also without --topology")
	flags.BoolVar(&h.ControllerOnly, "controller-only", false, "serve no node service, and so no NodeGetInfo")
	flags.StringSliceVar(&h.ListExtra, "list-extra", nil, "IDs that ListVolumes adds")
	flags.StringSliceVar(&h.ListOmit, "list-omit", nil, "IDs that ListVolumes omits")
	flags.BoolVar(&h.ListAttachedOnly, "list-attached-only", false, "list only volumes that are published to a node")
	flags.StringVar(&h.ListPrefix, "list-prefix", "", "text before each ID in ListVolumes")
	flags.BoolVar(&h.ListWithoutPaging, "list-without-paging", false, "fail ListVolumes if there are more volumes than max_entries")
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	var o options
	flags := pflag.NewFlagSet("memdriver", pflag.ContinueOnError)
	flags.SortFlags = false
	o.addFlags(flags)
	if err := flags.Parse(args); err != nil {
		return err
	}
	cfg, rules, err := o.complete()
	if err != nil {
		return err
	}
	record := io.Discard
	if o.record != "" {
		file, err := os.Create(o.record)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, file.Close()) }()
		record = file
	}
	cfg.Observe = o.observer(out, record)
	driver, err := memdriver.New(cfg)
	if err != nil {
		return err
	}
	driver.Add(rules...)
	if err := driver.Start(); err != nil { //nolint:contextcheck // each call has the context of its stream
		return err
	}
	defer driver.Stop()
	fmt.Fprintf(out, "%s serves %s\n", driver.Name(), driver.Socket())
	if o.notReadyFor > 0 {
		select {
		case <-time.After(o.notReadyFor):
			driver.Change(func(c *memdriver.Config) { c.NotReady = false })
		case <-ctx.Done():
		}
	}
	<-ctx.Done()
	return nil
}

// observer returns a function that prints and records calls. memdriver doesn't call it concurrently.
func (o *options) observer(out, record io.Writer) func(memdriver.Call) {
	lines := json.NewEncoder(record)
	return func(call memdriver.Call) {
		if !o.quiet && call.Method != "Probe" {
			fmt.Fprintf(out, "%s  %s\n", call.Begin.Format("15:04:05.000"), call)
		}
		if err := lines.Encode(call); err != nil {
			fmt.Fprintln(os.Stderr, "memdriver: record:", err)
		}
	}
}

func (o *options) complete() (memdriver.Config, []memdriver.Rule, error) {
	cfg := memdriver.Config{
		Name: o.name, Socket: o.socket, NodeID: o.nodeID, Topology: o.topology, NotReady: o.notReadyFor > 0,
		Dir: o.dir, Registration: o.registration, Habits: o.habits,
	}
	var errs []error
	for _, name := range o.capabilities {
		value, ok := csi.ControllerServiceCapability_RPC_Type_value[strings.ToUpper(name)]
		if !ok {
			errs = append(errs, fmt.Errorf("--capabilities: unknown %q", name))
			continue
		}
		cfg.Capabilities = append(cfg.Capabilities, memdriver.Capability(value))
	}
	for flag, quantity := range map[string]struct {
		text string
		to   *int64
	}{"capacity": {o.capacity, &cfg.CapacityBytes}, "max-volume": {o.maxVolume, &cfg.MaxVolumeBytes}} {
		parsed, err := resource.ParseQuantity(quantity.text)
		if err != nil {
			errs = append(errs, fmt.Errorf("--%s: %w", flag, err))
			continue
		}
		*quantity.to = parsed.Value()
	}
	for _, text := range o.segments {
		segment := map[string]string{}
		for pair := range strings.SplitSeq(text, ",") {
			key, value, ok := strings.Cut(pair, "=")
			if !ok {
				errs = append(errs, fmt.Errorf("--segment: %q is not key=value", pair))
			}
			segment[key] = value
		}
		cfg.Segments = append(cfg.Segments, segment)
	}
	rules, err := o.rules()
	return cfg, rules, errors.Join(append(errs, err)...)
}

func (o *options) rules() ([]memdriver.Rule, error) {
	var rules []memdriver.Rule
	var errs []error
	for _, text := range o.fail {
		rule, err := parseFail(text)
		errs = append(errs, err)
		rules = append(rules, rule)
	}
	if o.delay > 0 {
		rules = append(rules, memdriver.Slow("CreateVolume", o.delay), memdriver.Slow("DeleteVolume", o.delay))
	}
	return rules, errors.Join(errs...)
}

func parseFail(text string) (memdriver.Rule, error) {
	method, rest, ok := strings.Cut(text, "=")
	name, times, limited := strings.Cut(rest, ":")
	rule := memdriver.Rule{Method: method}
	for code := codes.Code(0); code <= codes.Unauthenticated; code++ {
		if strings.EqualFold(code.String(), name) {
			rule.Code = code
		}
	}
	if !ok || rule.Code == codes.OK {
		return rule, fmt.Errorf("--fail: %q is not METHOD=CODE[:TIMES]", text)
	}
	if limited {
		if _, err := fmt.Sscanf(times, "%d", &rule.Times); err != nil || rule.Times < 1 {
			return rule, fmt.Errorf("--fail: %q is not a number of calls", times)
		}
	}
	return rule, nil
}
