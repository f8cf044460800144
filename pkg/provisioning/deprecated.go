package provisioning

// Resumed is the input that the recording of the operation may have ended.
//
// Deprecated: RecordOperation waits for its result.
type Resumed struct{}

func (Resumed) input() {}
