// Package capacity finds the highest rate at which a load meets its goals (service level objectives).
//
// Goals holds conditions such as p99<10ms, Search chooses the next rate to try, and Estimate is the result with its
// credible interval. The package does no I/O: stress/campaign runs the trials and records their outcomes.
//
// A trial is a short run at a fixed rate, which passes if it meets all goals. Near the capacity, a trial can pass or
// fail at random, and a single unlucky result would send a binary search in the wrong direction for good. The search
// therefore has two phases. In the first, it doubles the rate until the same rate fails several times. In the second,
// it keeps a probability for every candidate capacity, updates the probabilities with Bayes' rule after each trial, and
// tries rates at and around the median.
package capacity
