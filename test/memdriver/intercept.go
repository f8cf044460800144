package memdriver

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

var errGoingAway = status.Error(codes.Unavailable, "the driver is going away")

// reply is the result of a call.
type reply struct {
	answer any
	err    error
}

// task is the work of a call.
type task struct {
	seq  int
	name string // key in Driver.busy until the task has ended
	rule Rule
	work func() (any, error)
}

// intercept records each call and applies its rule:
//
//	begin ─▶ busy? Aborted ─▶ Delay, Hold ─▶ work ─▶ Lag ─▶ Code, Edit ─▶ end
//
// If the caller gives up, the remaining steps still happen.
func (d *Driver) intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo, work grpc.UnaryHandler) (any, error) {
	d.mu.Lock()
	life := d.life
	call := d.begin(ctx, path.Base(info.FullMethod), request)
	name, free := d.occupy(call.Seq, request)
	rule := Rule{}
	if free {
		rule = d.ruleFor(call)
	}
	d.mu.Unlock()

	done := reply{err: status.Errorf(codes.Aborted, "an operation for the %s is running", name)}
	if free {
		done = d.perform(ctx, life, task{seq: call.Seq, name: name, rule: rule, work: func() (any, error) {
			if rule.Skip {
				return emptyAnswer(info.FullMethod)
			}
			// The storage system continues the work if the caller gives up.
			return work(context.WithoutCancel(ctx), request)
		}})
	}
	d.end(call.Seq, done)
	return done.answer, done.err
}

// emptyAnswer returns an empty response of the method.
func emptyAnswer(fullMethod string) (any, error) {
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(fullMethod, "/"), "/", "."))
	descriptor, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	method, ok := descriptor.(protoreflect.MethodDescriptor)
	if !ok {
		return nil, status.Errorf(codes.Internal, "%s is no method", name)
	}
	answer, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return answer.New().Interface(), nil
}

// begin records the start of a call. The lock is held.
func (d *Driver) begin(ctx context.Context, method string, request any) Call {
	d.seq++
	call := Call{Seq: d.seq, Method: method, Key: keyOf(request), Begin: time.Now()}
	call.Metadata, _ = metadata.FromIncomingContext(ctx)
	if message, ok := request.(proto.Message); ok {
		call.Request, call.SecretKeys = withoutSecrets(message)
		if d.cfg.RecordSecrets {
			call.Request = proto.Clone(message)
		}
	}
	if call.Key != "" {
		call.Overlaps = slices.Clone(d.running[call.Key])
		d.running[call.Key] = append(d.running[call.Key], call.Seq)
	}
	d.calls = append(d.calls, call)
	d.notify()
	return call
}

// ruleFor returns the rule for the call and updates its count, or else that of the habits. The lock is held.
func (d *Driver) ruleFor(call Call) Rule {
	for _, rule := range d.rules {
		if rule.Fresh && d.store.volumeFor(d.cfg.Habits, call.Create()) != nil {
			continue
		}
		if rule.matches(call) {
			rule.left--
			return rule.Rule
		}
	}
	return d.habitRule(call)
}

// occupy reserves the name that the request works on. It returns false if another call has reserved it. Read-only
// requests have no name. The lock is held.
func (d *Driver) occupy(seq int, request any) (string, bool) {
	name := d.store.workName(d.cfg.Habits, request)
	if name == "" {
		return "", true
	}
	if _, taken := d.busy[name]; taken {
		return name, false
	}
	d.busy[name] = seq
	return name, true
}

// perform applies the rule to the call. It returns when there is a response or the caller has given up.
func (d *Driver) perform(ctx, life context.Context, t task) reply {
	answered := make(chan reply, 1)
	d.workers.Go(func() {
		done := d.follow(ctx, life, t)
		// Release the name before responding: the caller may use it again immediately.
		d.mu.Lock()
		delete(d.busy, t.name)
		d.notify()
		d.mu.Unlock()
		answered <- done
	})
	select {
	case done := <-answered:
		if errors.Is(done.err, errGoingAway) {
			<-ctx.Done() // a killed driver sends no status: Stop breaks the connection first
		}
		return done
	case <-ctx.Done():
		return reply{err: status.FromContextError(ctx.Err()).Err()}
	}
}

func (d *Driver) follow(ctx, life context.Context, t task) reply {
	rule := t.rule
	died := reply{err: errGoingAway}
	if rule.Hang {
		select {
		case <-ctx.Done():
			return reply{err: status.FromContextError(ctx.Err()).Err()}
		case <-life.Done():
			return died
		}
	}
	if !pause(life, rule.Delay, rule.Hold) {
		return died
	}
	var done reply
	if rule.Code == codes.OK || rule.Late {
		done.answer, done.err = t.work()
		d.worked(t.seq, done.err == nil && !rule.Skip)
	}
	if created, ok := done.answer.(*csi.CreateVolumeResponse); ok && done.err == nil && rule.awaitsVolume {
		done.err = d.awaitVolume(ctx, life, created.GetVolume().GetVolumeId())
	}
	if !pause(life, rule.Lag, nil) {
		return died
	}
	if rule.Code != codes.OK {
		return reply{err: status.Error(rule.Code, cmp.Or(rule.Message, "told to fail"))}
	}
	if message, ok := done.answer.(proto.Message); ok && done.err == nil && rule.Edit != nil {
		done.answer = rule.Edit(proto.Clone(message))
	}
	return done
}

// pause waits for d and hold. It returns false if the driver is stopped first.
func pause(life context.Context, d time.Duration, hold <-chan struct{}) bool {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-life.Done():
			return false
		}
	}
	if hold != nil {
		select {
		case <-hold:
		case <-life.Done():
			return false
		}
	}
	return life.Err() == nil
}

func (d *Driver) worked(seq int, done bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if call := d.call(seq); call != nil {
		call.Worked = done
	}
	d.notify()
}

func (d *Driver) end(seq int, done reply) {
	d.observing.Lock()
	defer d.observing.Unlock()
	d.mu.Lock()
	call := d.call(seq)
	call.End = time.Now()
	if done.err != nil {
		call.Code, call.Message = status.Code(done.err), status.Convert(done.err).Message()
	} else if message, ok := done.answer.(proto.Message); ok {
		call.Answer = message
	}
	if call.Key != "" {
		d.running[call.Key] = slices.DeleteFunc(d.running[call.Key], func(other int) bool { return other == seq })
		if len(d.running[call.Key]) == 0 {
			delete(d.running, call.Key)
		}
	}
	ended, observe := *call, d.cfg.Observe
	d.notify()
	d.mu.Unlock()
	if observe != nil {
		observe(ended)
	}
}

// call returns a call by its number, or nil if it was deleted. The lock is held.
func (d *Driver) call(seq int) *Call {
	at, found := slices.BinarySearchFunc(d.calls, seq, func(call Call, seq int) int { return cmp.Compare(call.Seq, seq) })
	if !found {
		return nil
	}
	return &d.calls[at]
}
