// Package events records Kubernetes events and writes them to the API server. Controllers pass
// their events to a Recorder, which drops repeated ones if --quiet-events is set. A Writer queues
// and sends them, so that no caller waits for the API server.
//
// An event passes through these files:
//
//  1. recorder.go takes it from a controller, and component.go makes it an Event object, whose
//     message fit.go shortens.
//  2. repeats.go limits the rate of repeated events.
//  3. backlog.go holds it until a worker of writer.go is free.
//  4. pause.go holds it back while the API server answers with a 5xx.
//  5. send.go writes it, under the name from name.go.
package events
