// Package series limits the number of Prometheus time series of metrics whose label values are
// chosen by users: the names of StorageClasses and the kinds of data sources. It replaces label
// values beyond a limit, and deletes the series of objects that no longer exist.
package series
