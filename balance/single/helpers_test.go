package single

import "helenus/balance"

// newWork returns a Planner for a ring and a goal.
func newWork(r *balance.Ring, g balance.Goal) (*Planner, error) {
	t, err := balance.NewTask(r, g)
	if err != nil {
		return nil, err
	}
	return New(t), nil
}

func makePlan(r *balance.Ring, g balance.Goal) (*balance.Plan, error) {
	w, err := newWork(r, g)
	if err != nil {
		return nil, err
	}
	return w.Plan()
}
