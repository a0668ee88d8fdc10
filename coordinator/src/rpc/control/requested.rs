//! Parses a `StartOperationRequest` of any version into what it requests.

use muster_core::model::drill::DrillSpec;
use muster_core::state::OperationKind;
use muster_model::ids::Name;
use muster_proto::control::StartOperationRequest;
use muster_proto::control::start_operation_request::Parameter;
use tonic::Status;

use crate::rpc::errors;

/// The `argument` with which a client of 0.1 confirms that the member to replace is lost.
const CONFIRM_LOST: &str = "confirm-lost";

/// What an operator requests for a service.
#[derive(Debug, PartialEq)]
pub enum Requested {
    /// An update to this image.
    Image(String),
    /// This number of members.
    Scale(u32),
    /// A rotation of this secret; if empty, of all secrets that rotate without an interruption.
    Rotate(String),
    /// A rollback to the previous revision.
    Rollback,
    /// A run of a job.
    Run,
    /// An operation that the request describes completely.
    Operation(OperationKind),
}

/// What a request for this service asks for.
pub fn parse(request: &StartOperationRequest, service: &Name) -> Result<Requested, Status> {
    let slot = || slot_of(&request.slot);
    let kind = match (request.kind.as_str(), parameter(request)?) {
        ("update", Some(Parameter::Image(image))) if !image.is_empty() => return Ok(Requested::Image(image)),
        ("scale", Some(Parameter::Members(count))) => return Ok(Requested::Scale(count)),
        ("rotate", Some(Parameter::Secret(secret))) => return Ok(Requested::Rotate(secret)),
        ("rollback", None) => return Ok(Requested::Rollback),
        ("run", None) => return Ok(Requested::Run),
        ("stop", None) => OperationKind::Stop,
        ("start", None) => OperationKind::Start,
        ("switchover", None) => OperationKind::Switchover { to: slot()? },
        ("restart", None) => OperationKind::Restart { slot: slot()? },
        ("replace", Some(Parameter::ConfirmLost(confirm_lost))) => {
            let slot =
                slot()?.ok_or_else(|| Status::invalid_argument("slot: specify the slot to replace"))?;
            OperationKind::Replace { slot, confirm_lost }
        }
        ("update", Some(Parameter::Image(_))) => slot().map(|_| OperationKind::Update)?,
        ("drill", Some(Parameter::DrillYaml(yaml))) => slot().and_then(|_| drill(&yaml, service))?,
        (kind, Some(_)) => {
            return Err(Status::invalid_argument(format!(
                "parameter: not valid for an operation of kind `{kind}`"
            )));
        }
        (kind, None) => return Err(Status::invalid_argument(format!("kind: `{kind}` is not an operation"))),
    };
    Ok(Requested::Operation(kind))
}

/// The typed parameter, or else the translation of `argument`, which is all that a client of 0.1 sends.
fn parameter(request: &StartOperationRequest) -> Result<Option<Parameter>, Status> {
    if request.parameter.is_some() {
        return Ok(request.parameter.clone());
    }
    let argument = request.argument.clone();
    let invalid = |expected: &str| {
        Status::invalid_argument(format!("argument: `{}` is not {expected}", request.argument))
    };
    Ok(Some(match request.kind.as_str() {
        "update" => Parameter::Image(argument),
        "scale" => Parameter::Members(argument.parse().map_err(|_| invalid("a number of members"))?),
        "drill" => Parameter::DrillYaml(argument),
        "rotate" => Parameter::Secret(argument),
        "replace" => match argument.as_str() {
            "" => Parameter::ConfirmLost(false),
            CONFIRM_LOST => Parameter::ConfirmLost(true),
            _ => return Err(invalid("`confirm-lost`")),
        },
        _ => return Ok(None),
    }))
}

fn slot_of(text: &str) -> Result<Option<u32>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let index = text.rsplit('/').next().unwrap_or_default().parse();
    index.map(Some).map_err(|_| Status::invalid_argument(format!("slot: `{text}` is not a slot number")))
}

fn drill(yaml: &str, service: &Name) -> Result<OperationKind, Status> {
    let parsed = muster_spec::parse_document::<DrillSpec>(yaml).map_err(|found| {
        let lines: Vec<String> =
            found.iter().map(|d| format!("line {}: {}: {}; {}", d.line, d.path, d.message, d.help)).collect();
        errors::error_list(lines)
    });
    let (spec, _) = parsed?;
    if spec.service != *service {
        return Err(Status::invalid_argument(format!(
            "the drill is for `{}`, not for `{service}`",
            spec.service
        )));
    }
    match spec.problem() {
        Some(problem) => Err(Status::invalid_argument(problem)),
        None => Ok(OperationKind::Drill(Box::new(spec))),
    }
}

#[cfg(test)]
mod tests {
    use muster_runtime::rpc::HEADERS_MAX;

    use super::*;

    #[test]
    fn the_errors_of_a_drill_are_truncated_to_the_header_limit() {
        let yaml: String = (0..150).map(|n| format!("{}{n}:\n", "k".repeat(200))).collect();
        let refused = drill(&yaml, &Name::new("pg").unwrap()).unwrap_err();
        let shown: Vec<&str> = refused.message().lines().collect();
        assert!(shown.len() > 10 && shown[0].starts_with("line 1: "), "{shown:?}");
        assert_eq!(shown[shown.len() - 1], format!("and {} more", 100 - (shown.len() - 1)));
        // The size of the header list as HTTP/2 counts it (RFC 9113, 6.5.2).
        let answer = refused.into_http::<()>();
        let length: usize =
            answer.headers().iter().map(|(key, value)| key.as_str().len() + value.len() + 32).sum();
        assert!(length < HEADERS_MAX as usize, "{length} bytes");
    }

    fn parsed(kind: &str, argument: &str, parameter: Option<Parameter>) -> Result<Requested, Status> {
        let (kind, slot, argument) = (kind.to_owned(), "pg/2".to_owned(), argument.to_owned());
        let request = StartOperationRequest { kind, slot, argument, parameter, ..Default::default() };
        parse(&request, &Name::new("pg").unwrap())
    }

    #[test]
    fn the_argument_of_0_1_and_the_typed_parameter_request_the_same() {
        let replace = |confirm_lost| Requested::Operation(OperationKind::Replace { slot: 2, confirm_lost });
        for (kind, argument, parameter, requested) in [
            ("update", "pg:17", Parameter::Image("pg:17".into()), Requested::Image("pg:17".into())),
            ("update", "", Parameter::Image(String::new()), Requested::Operation(OperationKind::Update)),
            ("scale", "3", Parameter::Members(3), Requested::Scale(3)),
            ("rotate", "app", Parameter::Secret("app".into()), Requested::Rotate("app".into())),
            ("rotate", "", Parameter::Secret(String::new()), Requested::Rotate(String::new())),
            ("replace", "confirm-lost", Parameter::ConfirmLost(true), replace(true)),
            ("replace", "", Parameter::ConfirmLost(false), replace(false)),
        ] {
            assert_eq!(parsed(kind, argument, None).unwrap(), requested, "{kind} {argument}");
            assert_eq!(parsed(kind, "ignored", Some(parameter)).unwrap(), requested, "{kind} {argument}");
        }
        assert_eq!(parsed("rollback", "", None).unwrap(), Requested::Rollback);
        let restart = Requested::Operation(OperationKind::Restart { slot: Some(2) });
        assert_eq!(parsed("restart", "", None).unwrap(), restart);
    }

    #[test]
    fn a_drill_file_is_read_from_either_field() {
        let yaml = "misspelled: 1\n";
        let old = parsed("drill", yaml, None).unwrap_err();
        let new = parsed("drill", "", Some(Parameter::DrillYaml(yaml.into()))).unwrap_err();
        assert!(old.message().contains("misspelled"), "{old}");
        assert_eq!(old.message(), new.message());
    }

    #[test]
    fn a_parameter_that_does_not_fit_its_kind_is_rejected() {
        for (kind, argument, parameter) in [
            ("scale", "many", None),
            ("replace", "yes", None),
            ("dance", "", None),
            ("scale", "3", Some(Parameter::Image("3".into()))),
            ("replace", "confirm-lost", Some(Parameter::Members(1))),
            ("restart", "", Some(Parameter::ConfirmLost(true))),
        ] {
            let code = parsed(kind, argument, parameter).unwrap_err().code();
            assert_eq!(code, tonic::Code::InvalidArgument, "{kind} {argument}");
        }
    }
}
