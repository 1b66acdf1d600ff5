export * from "./event-source";
export * from "./leasehold";
export type { LeaseholdOutput, LeaseholdParameters } from "./parameters";
