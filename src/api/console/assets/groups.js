// Sorts the types of a large schema into groups that a person can take in. Creates no elements.
//
// Names come first, since the schema's authors chose them: `billing/invoice`, `billing_invoice`. Types without such a name
// stand with the type that they belong to: the first that one of their relations leads to, unless most lead there.

/** The fewest types that make a group by their first word, and the most in a group by belonging. */
const FEWEST = 3;
const MAX_SHOWN = 16;

function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (key !== undefined) groups.has(key) ? groups.get(key).push(item) : groups.set(key, [item]);
  }
  return groups;
}

/** Groups of `{ name, types }`, which have every type once. `targets` has for each type those that its relations lead to. */
export function groupsOf(targets) {
  const all = [...targets.keys()];
  const users = groupBy([...targets.values()].flat(), (type) => type);
  const isShared = (type) => users.get(type)?.length > Math.max(FEWEST, all.length / 4);
  const left = new Set(all);
  const groups = [];
  const take = (name, types) => {
    if (types.length > 0) groups.push({ name, types: types.toSorted((a, b) => a.localeCompare(b, "en", { numeric: true })) });
    types.forEach((type) => left.delete(type));
  };
  take("Used by many", all.filter(isShared));
  for (const start of [/^.*\//, /^[^_./-]+(?=[_.-]|$)/]) {
    for (const [word, types] of groupBy(left, (type) => start.exec(type)?.[0])) {
      if (types.length >= FEWEST && types.length <= all.length / 2) take(word, types);
    }
  }
  const owner = new Map([...left].map((type) => [type, targets.get(type).find((it) => left.has(it))]));
  const owned = groupBy(left, (type) => owner.get(type));
  // From each type that belongs to none, downwards. Types in a circle are not reached, and stay for the last group.
  const waiting = [...left].filter((type) => !owner.get(type));
  for (const top of waiting) {
    const family = [top];
    for (const type of family) family.push(...(owned.get(type) ?? []));
    const large = family.length > MAX_SHOWN ? owned.get(top).filter((type) => owned.has(type)) : [];
    waiting.push(...large);
    const here = large.length > 0 ? [top, ...owned.get(top).filter((type) => !owned.has(type))] : family;
    if (here.length > 1) take(`In ${top}`, here);
  }
  take(groups.length > 0 ? "Others" : "All types", [...left]);
  return groups;
}
