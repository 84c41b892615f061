//! The strongly connected components of a graph, by Tarjan's algorithm. Without recursion, since schemas can be long chains.

const UNSEEN: usize = usize::MAX;
const FINISHED: usize = usize::MAX - 1;

/// The components of the graph in which node `n` leads to `edges[n]`. Each is sorted, and comes after all that it leads to.
pub(crate) fn components(edges: &[Vec<usize>]) -> Vec<Vec<usize>> {
    // For a node on the stack: the lowest position on the stack that it is known to reach.
    let mut lowest = vec![UNSEEN; edges.len()];
    let mut stack = Vec::new();
    let mut found = Vec::new();
    for root in 0..edges.len() {
        // The nodes under way, each with its position on the stack and the index of its next edge.
        let mut path = Vec::new();
        if lowest[root] == UNSEEN {
            path.push((root, 0, 0));
        }
        while let Some((node, position, next)) = path.pop() {
            if lowest[node] == UNSEEN {
                lowest[node] = position;
                stack.push(node);
            }
            match edges[node].get(next) {
                Some(to) if lowest[*to] == UNSEEN => path.extend([(node, position, next), (*to, stack.len(), 0)]),
                Some(to) => {
                    lowest[node] = lowest[node].min(lowest[*to]);
                    path.push((node, position, next + 1));
                }
                None if lowest[node] == position => {
                    let mut component = stack.split_off(position);
                    component.iter().for_each(|member| lowest[*member] = FINISHED);
                    component.sort_unstable();
                    found.push(component);
                }
                None => {}
            }
        }
    }
    found
}

/// Whether the component contains a cycle: it has several nodes, or one node with an edge to itself.
pub(crate) fn is_cycle(component: &[usize], edges: &[Vec<usize>]) -> bool {
    component.len() > 1 || edges[component[0]].contains(&component[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_component_comes_after_those_that_it_leads_to() {
        let edges = [vec![1], vec![2, 4], vec![3, 1], vec![2], vec![4], vec![0, 4]];
        let found = components(&edges);
        assert_eq!(found, [vec![4], vec![1, 2, 3], vec![0], vec![5]]);
        assert_eq!(found.iter().map(|it| is_cycle(it, &edges)).collect::<Vec<_>>(), [true, true, false, false]);
    }

    #[test]
    fn a_long_cycle_needs_no_stack() {
        let edges: Vec<Vec<usize>> = (0..200_000).map(|node| vec![(node + 1) % 200_000]).collect();
        assert_eq!(components(&edges).len(), 1);
    }
}
