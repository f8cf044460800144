package memdriver

import (
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// Rule changes the behavior of matching calls. If several rules match, the newest one applies. A call has these steps:
// Delay and Hold, the work, Lag, Code, Edit. They continue if the caller gives up, as in a real storage system. Until
// they end, other calls for the same name fail with Aborted.
type Rule struct {
	// Method is the short name of the method, such as "CreateVolume". Empty: all methods.
	Method string
	// Key is the name of the volume or snapshot for creations, and its ID for other calls. Empty: all.
	Key string
	// When, if not nil, must return true for the call. It is called with the driver's lock held.
	When func(Call) bool
	// Fresh excludes creations of volumes that already exist.
	Fresh bool
	// Times is the number of calls to which the rule applies. Zero: no limit.
	Times int

	// Delay is the time before the work. If the driver is stopped in this time, it never does the work.
	Delay time.Duration
	// Hold, if not nil, blocks the call before the work until it is closed.
	Hold <-chan struct{}
	// Hang blocks the call until its caller gives up. The work is not done.
	Hang bool
	// Skip skips the work and returns an empty response.
	Skip bool
	// Lag is the time between the work and the response. If the driver is stopped in this time, the work is done.
	Lag time.Duration
	// Code, if not OK, is the status code that is returned instead of doing the work. With Late, the work is done
	// first.
	Code codes.Code
	// Message is the error message for Code. Default: "told to fail".
	Message string
	// Late does the work before it returns Code: the volume exists, but the caller gets an error.
	Late bool
	// Edit, if not nil, replaces the response of a successful call.
	Edit func(answer proto.Message) proto.Message

	awaitsVolume bool // see Habits.MakingTime
}

// Slow delays the work of all calls of the method by d.
func Slow(method string, d time.Duration) Rule { return Rule{Method: method, Delay: d} }

// Fail makes the next calls of the method fail without doing the work. If times is 0, all calls fail.
func Fail(method string, code codes.Code, times int) Rule {
	return Rule{Method: method, Code: code, Times: times}
}

// FailLate makes the next calls of the method do the work and then fail, as if the response was lost.
func FailLate(method string, code codes.Code, times int) Rule {
	return Rule{Method: method, Code: code, Times: times, Late: true}
}

// Hang makes the next calls of the method hang without doing the work. If times is 0, all calls hang.
func Hang(method string, times int) Rule { return Rule{Method: method, Hang: true, Times: times} }

// Block blocks all calls of the method before the work until release is called. release may be called more than once.
func Block(method string) (rule Rule, release func()) {
	hold := make(chan struct{})
	once := make(chan struct{}, 1)
	once <- struct{}{}
	return Rule{Method: method, Hold: hold}, func() {
		select {
		case <-once:
			close(hold)
		default:
		}
	}
}

// NoVolume makes CreateVolume create the volume but return OK without it.
func NoVolume(times int) Rule {
	return Rule{Method: "CreateVolume", Times: times, Edit: func(proto.Message) proto.Message {
		return &csi.CreateVolumeResponse{}
	}}
}

// EmptyID makes CreateVolume return a volume without an ID.
func EmptyID(times int) Rule {
	return editVolume(times, func(volume *csi.Volume) { volume.VolumeId = "" })
}

// Size makes CreateVolume return this size instead of the size of the volume.
func Size(bytes int64, times int) Rule {
	return editVolume(times, func(volume *csi.Volume) { volume.CapacityBytes = bytes })
}

// NoSource makes CreateVolume omit the content source.
func NoSource(times int) Rule {
	return editVolume(times, func(volume *csi.Volume) { volume.ContentSource = nil })
}

// EmptySegment makes CreateVolume return an accessible topology with one empty segment.
func EmptySegment(times int) Rule {
	return editVolume(times, func(volume *csi.Volume) { volume.AccessibleTopology = []*csi.Topology{{}} })
}

func editVolume(times int, edit func(*csi.Volume)) Rule {
	return Rule{Method: "CreateVolume", Times: times, Edit: func(answer proto.Message) proto.Message {
		if response, ok := answer.(*csi.CreateVolumeResponse); ok && response.GetVolume() != nil {
			edit(response.GetVolume())
		}
		return answer
	}}
}

// active is an active rule with the number of calls that are left.
type active struct {
	Rule
	left int
}

func (a *active) matches(call Call) bool {
	return (a.Method == "" || a.Method == call.Method) &&
		(a.Key == "" || a.Key == call.Key) &&
		(a.Times == 0 || a.left > 0) &&
		(a.When == nil || a.When(call))
}
