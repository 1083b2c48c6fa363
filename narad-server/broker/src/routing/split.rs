//! Splits a request by partition, and puts the answers back in the order of the request.

use std::collections::BTreeMap;

use narad_core::identity::PartitionId;

/// The position in the request of each item, part after part.
pub(crate) struct Positions(Vec<usize>);

/// Returns the items of each partition. They keep their order within it.
pub(crate) fn by_partition<T>(
    items: impl IntoIterator<Item = T>,
    partition_of: impl Fn(&T) -> PartitionId,
) -> (Vec<(PartitionId, Vec<T>)>, Positions) {
    let mut parts: BTreeMap<PartitionId, (Vec<usize>, Vec<T>)> = BTreeMap::new();
    for (position, item) in items.into_iter().enumerate() {
        parts.entry(partition_of(&item)).or_default().extend([(position, item)]);
    }
    let positions = parts.values().flat_map(|(positions, _)| positions).copied().collect();
    (parts.into_iter().map(|(partition, (_, items))| (partition, items)).collect(), Positions(positions))
}

impl Positions {
    /// Takes an answer for each item, part after part. Returns them in the order of the request.
    pub(crate) fn restore<A>(self, answers: impl IntoIterator<Item = A>) -> Vec<A> {
        let by_position: BTreeMap<usize, A> = self.0.into_iter().zip(answers).collect();
        by_position.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_return_to_the_order_of_the_request() {
        let request = [21, 10, 20, 11];

        let (parts, positions) = by_partition(request, |item| PartitionId(item / 10));

        assert_eq!(parts, [(PartitionId(1), vec![10, 11]), (PartitionId(2), vec![21, 20])]);
        assert_eq!(positions.restore(parts.into_iter().flat_map(|(_, items)| items)), request);
    }
}
