export * from "./leasehold";
export type { LeaseholdOutput, LeaseholdParameters } from "./parameters";
