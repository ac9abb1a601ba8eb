/**
 * `holdfast/testing/histories`: compares an engine with the reference model on random histories. A
 * separate entry point, because only this part needs fast-check.
 */
export {
  compareWithModel,
  describeComparison,
  type ModelComparison,
  type ModelComparisonOptions,
} from '../random-histories.ts';
